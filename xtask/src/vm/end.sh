
# Setting a port's mode waits until all is out.
stty -F $output raw -echo
sync
[ $output != /dev/ttyS1 ] || printf '\0' | dd of=/dev/port bs=1 seek=244 conv=notrunc 2>/dev/null
echo o >/proc/sysrq-trigger
sleep 10
