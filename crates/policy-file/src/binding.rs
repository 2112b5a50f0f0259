//! The key `bind` of a profile: conditions as `--bind` takes them, or tables for keys of metadata
//! that such a text cannot hold.

use brama_core::layers::profile::Profile;
use brama_proto::convert::{self, parse_selector, selector_text};
use brama_proto::v1;
use toml_edit::{Item, TableLike, Value};

use crate::nearest;
use crate::text::excerpt;
use crate::value::{expected, problem};
use crate::write::{key, quoted};

const ALLOWED: &str = "a list of conditions such as [\"scope=shop,name=pay*\"]";

/// Reads one selector or a list. An error continues a sentence that begins with the key.
pub(crate) fn read(item: &Item) -> Result<Vec<v1::Selector>, String> {
    let one = |value: &Value| match value {
        Value::String(text) => of_text(text.value()),
        Value::InlineTable(table) => of_table(table),
        _ => Err(expected(item, ALLOWED)),
    };
    let selectors: Result<Vec<_>, _> = match item {
        Item::Value(Value::Array(list)) => list.iter().map(one).collect(),
        Item::Value(value) => one(value).map(|selector| vec![selector]),
        Item::ArrayOfTables(tables) => tables.iter().map(|table| of_table(table)).collect(),
        Item::Table(table) => of_table(table).map(|selector| vec![selector]),
        Item::None => Ok(Vec::new()),
    };
    let bindings = selectors?.into_iter().map(convert::selector);
    let profile = Profile {
        bindings: bindings
            .collect::<Result<_, _>>()
            .map_err(|refusal| format!("has a condition that {}", problem(refusal)))?,
        ..Profile::default()
    };
    profile.validate().map_err(problem)?;
    Ok(profile.bindings.iter().map(Into::into).collect())
}

fn of_text(text: &str) -> Result<v1::Selector, String> {
    parse_selector(text).map_err(|problem| {
        let advice = match problem.split_once(" is no condition") {
            Some((wrong, _)) => {
                let start = wrong.split('.').next().unwrap_or_default();
                let advice = nearest::advice(start, ["scope", "name", "metadata.KEY"]);
                format!("{} is no condition{advice}", excerpt(wrong))
            }
            None if problem.starts_with("expected") => {
                "write all, or conditions such as scope=shop,name=pay*,metadata.team=pay".to_owned()
            }
            None => excerpt(&problem),
        };
        format!("has \"{}\": {advice}", excerpt(text))
    })
}

fn of_table(table: &dyn TableLike) -> Result<v1::Selector, String> {
    let pattern = |key: &str, item: &Item| match item.as_str() {
        Some(pattern) => Ok(pattern.to_owned()),
        None => Err(format!(
            "has {} that {}",
            excerpt(key),
            expected(item, "a text in quotes")
        )),
    };
    let mut selector = v1::Selector::default();
    for (key, item) in table.iter() {
        match (key, item.as_table_like()) {
            ("scope", _) => selector.scope = Some(pattern(key, item)?),
            ("name", _) => selector.identifier = Some(pattern(key, item)?),
            ("metadata", Some(metadata)) => {
                for (key, item) in metadata.iter() {
                    selector.metadata.insert(key.to_owned(), pattern(key, item)?);
                }
            }
            ("metadata", None) => {
                return Err(format!(
                    "has metadata that {}",
                    expected(item, "a table such as { team = \"pay\" }")
                ));
            }
            _ => {
                let advice = nearest::advice(key, ["scope", "name", "metadata"]);
                return Err(format!("has the unknown key {}{advice}", excerpt(key)));
            }
        }
    }
    if selector == v1::Selector::default() {
        return Err("has a table without conditions: write \"all\" for all circuits".to_owned());
    }
    Ok(selector)
}

/// The value from which [`read`] creates these selectors.
pub(crate) fn write(selectors: &[v1::Selector]) -> String {
    let one = |selector: &v1::Selector| {
        let text = selector_text(selector);
        if parse_selector(&text).as_ref() == Ok(selector) {
            return quoted(&text);
        }
        let names = [("scope", &selector.scope), ("name", &selector.identifier)].into_iter();
        let names = names.filter_map(|(key, pattern)| Some(format!("{key} = {}", quoted(pattern.as_ref()?))));
        let metadata = selector.metadata.iter();
        let metadata =
            metadata.map(|(name, pattern)| format!("metadata.{} = {}", key(name), quoted(pattern)));
        format!("{{ {} }}", names.chain(metadata).collect::<Vec<_>>().join(", "))
    };
    format!("[{}]", selectors.iter().map(one).collect::<Vec<_>>().join(", "))
}
