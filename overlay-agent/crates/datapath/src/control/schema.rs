//! The types generated from the list of tables in [`super::tables`].

/// Declares the tables, each as `Name(key, entry) in field`: the types of its keys and entries, and its field in
/// `Tables`.
macro_rules! define_tables {
    ($($(#[$about:meta])* $table:ident($key:ty, $entry:ty) in $field:ident,)+) => {
        #[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
        pub enum Table {
            $($(#[$about])* $table,)+
        }

        impl Table {
            /// Every table, so that what an entry refers to is in an earlier one: written in this order and
            /// cleared in the reverse one, no table ever names something that is not there.
            pub const ALL: [Self; [$(Self::$table),+].len()] = [$(Self::$table),+];
        }

        #[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
        pub enum Key {
            $($(#[$about])* $table($key),)+
        }

        impl Key {
            /// The table it is a key of.
            pub fn table(&self) -> Table {
                match self {
                    $(Self::$table(_) => Table::$table,)+
                }
            }
        }

        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Row {
            $($(#[$about])* $table($key, $entry),)+
        }

        impl Row {
            pub fn key(&self) -> Key {
                match *self {
                    $(Self::$table(key, _) => Key::$table(key),)+
                }
            }
        }

        /// The contents of all tables. Copies share each table until one of them changes it, because there may be a
        /// million routes, and they change far less often than the rest.
        #[derive(Clone, Debug, Default, Eq, PartialEq)]
        pub struct Tables {
            $($(#[$about])* pub $field: Arc<BTreeMap<$key, $entry>>,)+
        }

        impl Tables {
            pub fn get(&self, key: &Key) -> Option<Row> {
                match key {
                    $(Key::$table(key) => {
                        let entry = self.$field.get(key);
                        entry.map(|entry| Row::$table(*key, *entry))
                    })+
                }
            }

            /// The entries of a table, by key.
            pub fn rows(&self, table: Table) -> Box<dyn Iterator<Item = Row> + '_> {
                match table {
                    $(Table::$table => {
                        let entries = self.$field.iter();
                        Box::new(entries.map(|(key, entry)| Row::$table(*key, *entry)))
                    })+
                }
            }

            pub fn len(&self, table: Table) -> usize {
                match table {
                    $(Table::$table => self.$field.len(),)+
                }
            }

            /// Whether both share the very same table, so that its entries need not be compared.
            pub(super) fn shares(&self, other: &Self, table: Table) -> bool {
                match table {
                    $(Table::$table => Arc::ptr_eq(&self.$field, &other.$field),)+
                }
            }

            fn insert(&mut self, row: Row) {
                match row {
                    $(Row::$table(key, entry) => {
                        Arc::make_mut(&mut self.$field).insert(key, entry);
                    })+
                }
            }

            fn remove(&mut self, key: &Key) {
                match key {
                    $(Key::$table(key) => {
                        Arc::make_mut(&mut self.$field).remove(key);
                    })+
                }
            }
        }
    };
}

pub(super) use define_tables;
