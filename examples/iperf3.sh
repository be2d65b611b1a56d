#!/bin/bash
# Runs iperf3 from this manager of Docker Swarm to another node: on the hosts' network, on Docker's driver, and on
# this one with default settings and with lanes on every NIC (direct-routing), in turns.
# The other node must accept 5201/tcp and 5201/udp.
# IPERF3_IMAGE names another image with iperf3.
set -euo pipefail
export LC_ALL=C

node=${1:-} rounds=${2:-21} seconds=${3:-1} stack=overlay-iperf3-$$
if [[ ! $node || ! $rounds =~ ^[1-9][0-9]*$ || ! $seconds =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: $0 NODE [ROUNDS [SECONDS]]" >&2
    exit 2
fi
CLIENT_NODE=$(docker node inspect --format '{{.ID}}' self)
SERVER_NODE=$(docker node inspect --format '{{.ID}}' "$node")
export CLIENT_NODE SERVER_NODE
if [[ $CLIENT_NODE == "$SERVER_NODE" ]]; then
    echo "$node is this node; name another one" >&2
    exit 2
fi
networks=(host docker ebpf direct)
declare -A servers=(
    [host]=$(docker node inspect --format '{{with .ManagerStatus}}{{.Addr}}{{else}}{{.Status.Addr}}:0{{end}}' "$node" |
        sed 's/:[0-9]*$//; s/[][]//g')
    [docker]=tasks.${stack}_docker-server [ebpf]=tasks.${stack}_ebpf-server [direct]=tasks.${stack}_direct-server
)

remove() {
    docker stack rm "$stack" >/dev/null
    for _ in {1..60}; do
        [[ $(docker network ls --quiet --filter "name=${stack}_") ]] || return 0
        sleep 1
    done
    echo "the networks of $stack are still there; remove them with \`docker network rm\`" >&2
    exit 1
}

# Prints the Kbit/s that the server on network $1 has received.
measure() {
    local client
    client=$(docker ps --quiet --filter "name=${stack}_$1-client")
    docker exec "$client" iperf3 --client "${servers[$1]}" --connect-timeout 3000 --format k "${@:2}" |
        awk '/receiver/ { for (i = 2; i <= NF; i++) if ($i == "Kbits/sec") rate = $(i - 1) } END { print rate; exit !(rate > 0) }'
}

# Reads numbers, and prints their median, the least and the greatest in the format $1.
summarise() {
    sort -g | awk -v format="$1" '{ r[NR] = $1 } END { printf format, (r[int((NR + 1) / 2)] + r[int(NR / 2) + 1]) / 2, r[1], r[NR] }'
}

# Prints the median, the least and the greatest ratio of two columns.
ratio() {
    awk -v a="$1" -v b="$2" 'NF { print $a / $b }' | summarise '%.2f (%.2f-%.2f)'
}

# Prints the median of an expression of awk.
median() {
    awk "NF { print $1 }" | summarise %.3f
}

# Prints for how many hundredths of a second the processors of this host have been busy.
busy() {
    awk '{ printf "%.0f", $2 + $3 + $4 + $7 + $8; exit }' /proc/stat
}

# Prints the same for the other host, for each of the last runs on network $1.
server_busy() {
    docker service logs --raw --tail "$rounds" "${stack}_$1-server"
}

# Prints the bytes that this host has sent in lanes, and those that it has sent to other nodes in all.
sent() {
    overlay stats --format json | tr -d ' \n' | tr '{' '\n' | awk -F '[":,}]+' '
        $2 == "walk" && $3 ~ /^(direct-sent|encapsulated|device)$/ { all += $7; if ($3 == "direct-sent") lanes = $7 }
        END { printf "%.0f %.0f\n", lanes, all }'
}

# Prints the share of a stream on network $1 that takes a lane, percent.
share() {
    { sent; measure "$1" --time "$seconds" >/dev/null; sent; } |
        awk 'NR == 1 { lanes = $1; all = $2 } END { printf "%.0f", 100 * ($1 - lanes) / ($2 - all + 1) }'
}

row() {
    printf '%-16s %-20s %-20s %-20s %s\n' "$@"
}

trap remove EXIT
docker stack deploy --detach --compose-file "$(dirname "$0")/iperf3.yaml" "$stack" >&2
deadline=$((SECONDS + 300))
for network in "${networks[@]}"; do
    until measure "$network" --bytes 1M &>/dev/null; do
        if ((SECONDS > deadline)); then
            docker stack ps --no-trunc "$stack" >&2
            echo "no connection to ${servers[$network]}:5201; check the tasks above, and the firewalls" >&2
            exit 1
        fi
        sleep 2
    done
done

# Heavy loss can make lanes pause in the course of the runs.
shares="before the runs, ebpf $(share ebpf) % and direct $(share direct) %"
ratios=$(row ratio 'ebpf / docker' 'ebpf / host' 'docker / host' 'direct / docker')
medians=$(row Gbit/s ebpf docker host direct)
costs=$(row 'CPU s for a GB' ebpf docker host direct)
for case in 'one TCP stream:' 'writes of 1 MiB:--length 1M' '8 TCP streams:--length 1M --parallel 8' \
    '64-byte UDP:--udp --bitrate 0 --length 64'; do
    read -ra options <<<"${case#*:}"
    name=${case%%:*} runs='' rates=() times=()
    for ((round = 1; round <= rounds; round++)); do
        echo "$name: round $round of $rounds" >&2
        for turn in 0 1 2 3; do
            place=$(((round + turn) % 4)) began=$(busy)
            rates[place]=$(measure "${networks[place]}" --time "$seconds" "${options[@]}")
            times[place]=$(($(busy) - began))
        done
        runs+="${rates[*]} ${times[*]}"$'\n'
    done
    sleep 1
    # Columns: four rates, four times of this host, four of the other.
    for network in "${networks[@]}"; do
        logged=$(server_busy "$network")
        runs=$(paste <(printf %s "$runs") <(echo "$logged"))
    done
    for column in 1 2 3 4; do
        gbits[column]=$(median "\$$column / 1e6" <<<"$runs")
        cost[column]=$(median "(\$($column + 4) + \$($column + 8)) / 100 / (\$$column * $seconds / 8e6)" <<<"$runs")
    done
    ratios+=$'\n'$(row "$name" "$(ratio 3 2 <<<"$runs")" "$(ratio 3 1 <<<"$runs")" "$(ratio 2 1 <<<"$runs")" \
        "$(ratio 4 2 <<<"$runs")")
    medians+=$'\n'$(row "$name" "${gbits[3]}" "${gbits[2]}" "${gbits[1]}" "${gbits[4]}")
    costs+=$'\n'$(row "$name" "${cost[3]}" "${cost[2]}" "${cost[1]}" "${cost[4]}")
    # On a full link, the headers of a tunnel cost 4 %.
    [[ $name != '8 TCP streams' ]] || is_full=$(awk "BEGIN { print (${gbits[3]} > 0.9 * ${gbits[1]} && ${gbits[2]} > 0.9 * ${gbits[1]}) }")
done
printf '%s\n\n' "$ratios" "$medians" "$costs"
echo "docker is Docker's driver, ebpf this one, and direct this one with the option direct-routing."
echo "TCP in lanes: $shares; after them, $(share ebpf) % and $(share direct) %. \`overlay status\` shows why not."
echo "Ratios compare the received rates round by round: median (least-greatest)."
echo "CPU is all processor time of both hosts, also for their other work."
if ((is_full)); then
    echo "The limit is probably the link: both drivers are as fast as the hosts. Compare their processor time."
elif [[ $(overlay doctor 2>&1) == *'tunnel offload'* ]]; then
    echo "The limit is probably the network card; see \"tunnel offload\" in \`overlay doctor\`."
else
    echo "The limit is probably the processors, and neither the link nor this host's card."
fi
