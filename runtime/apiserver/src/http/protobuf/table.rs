//! The generated table of protobuf messages, `schema/protobuf.txt`.
//!
//! Each line is one message. Its first word is `API_VERSION/KIND`, or `-` if the message is not a kind. Each further
//! word is a field, such as `2:containers*57`: the number, the name in JSON, the [`Shape`] and the [`Item`]. Text is
//! several times smaller than the equivalent statics, and is parsed for each request, so it uses no memory when idle.

const TABLE: &str = include_str!("../../../schema/protobuf.txt");

/// A field of a message.
#[derive(Clone, Copy)]
pub(super) struct Field {
    number: u32,
    /// Name in JSON. It is empty for a message whose fields JSON inlines.
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    pub(super) item: Item,
}

/// The number of values in a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// `=`: one value.
    One,
    /// `?`: one value, which Go encodes in protobuf even if it is zero, but then omits from JSON.
    OmitZero,
    /// `*`: a list.
    List,
    /// `%`: a map with string keys.
    Map,
}

/// The type of a field's values.
#[derive(Clone, Copy)]
pub(super) enum Item {
    Text,
    /// Bytes, which are base64 in JSON.
    Bytes,
    Bool,
    Integer,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// A `RawExtension` or `FieldsV1`.
    Json,
    /// A message that wraps a list of strings, because a map's values cannot be lists.
    TextList,
    /// The message in this line of the table, counted from zero.
    Message(usize),
}

/// The kind and the fields of each message.
pub(super) struct Table(Vec<(&'static str, Vec<Field>)>);

impl Table {
    pub(super) fn parse() -> Self {
        let message = |line: &'static str| {
            let mut words = line.split(' ');
            (words.next().unwrap_or_default(), words.filter_map(parse_field).collect())
        };
        Self(TABLE.lines().map(message).collect())
    }

    /// Returns the index of a kind's message.
    pub(super) fn find(&self, api_version: &str, kind: &str) -> Option<usize> {
        self.0.iter().position(|(name, _)| name.rsplit_once('/') == Some((api_version, kind)))
    }

    /// Returns a field of a message by its number.
    pub(super) fn field(&self, message: usize, number: u64) -> Option<Field> {
        self.0.get(message)?.1.iter().find(|field| u64::from(field.number) == number).copied()
    }
}

fn parse_field(word: &'static str) -> Option<Field> {
    let (number, rest) = word.split_once(':')?;
    let (name, rest) = rest.split_at(rest.find(['=', '?', '*', '%'])?);
    let (shape, item) = rest.split_at(1);
    let shape = match shape {
        "=" => Shape::One,
        "?" => Shape::OmitZero,
        "*" => Shape::List,
        _ => Shape::Map,
    };
    let item = match item {
        "s" => Item::Text,
        "y" => Item::Bytes,
        "b" => Item::Bool,
        "i" => Item::Integer,
        "t" => Item::Time,
        "u" => Item::MicroTime,
        "q" => Item::Quantity,
        "x" => Item::IntOrString,
        "j" => Item::Json,
        "l" => Item::TextList,
        line => Item::Message(line.parse().ok()?),
    };
    Some(Field { number: number.parse().ok()?, name, shape, item })
}
