//! Pagination by key, which stays correct when items are added or removed between pages.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

use crate::{Code, Error, Result, validate};

const TOKEN_PREFIX: &str = "after:";

/// The page that a client asked for.
#[derive(Debug)]
pub struct PageRequest {
    /// The key of the previous page's last item. Empty for the first page.
    pub after: String,
    /// The page size.
    pub limit: usize,
}

impl PageRequest {
    /// Decodes a token and checks a page size, which defaults to `max`.
    pub fn new(token: Option<&str>, limit: Option<i64>, max: i64) -> Result<Self> {
        let limit = validate::range("maxResults", limit.unwrap_or(max), 1..=max)?;
        let decode = |token| {
            let text = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
            text.strip_prefix(TOKEN_PREFIX).map(str::to_owned)
        };
        let after = token.filter(|token| !token.is_empty()).map_or(Some(String::new()), decode);
        let invalid =
            || Error::new(Code::InvalidMarkerException, "The pagination token is invalid.");
        Ok(Self {
            after: after.ok_or_else(invalid)?,
            limit: usize::try_from(limit).map_err(Error::internal)?,
        })
    }

    /// The page of `items` in the order of their unique keys, and the token of the next page.
    pub fn select<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> String,
    ) -> (Vec<T>, Option<String>) {
        let mut items: Vec<T> = items.into_iter().filter(|item| key(item) > self.after).collect();
        items.sort_by_cached_key(&key);
        let more = items.len() > self.limit;
        items.truncate(self.limit);
        let last = items.last().filter(|_| more).map(key);
        (items, last.as_deref().map(Self::token))
    }

    /// The token of the page that follows the item with this key.
    #[must_use]
    pub fn token(key: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(format!("{TOKEN_PREFIX}{key}"))
    }
}

#[cfg(test)]
mod tests {
    use super::PageRequest;

    #[test]
    fn deleting_an_item_between_pages_skips_nothing() {
        let first = PageRequest::new(None, Some(2), 10).unwrap();
        let (items, token) = first.select(["d", "a", "c", "b"], ToString::to_string);
        assert_eq!(items, ["a", "b"]);
        let second = PageRequest::new(token.as_deref(), Some(2), 10).unwrap();
        assert_eq!(second.select(["a", "c", "d"], ToString::to_string), (vec!["c", "d"], None));
    }
}
