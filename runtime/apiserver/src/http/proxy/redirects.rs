//! Confines a pod's redirects to the proxy's path, because a client repeats its request there with its credentials.

/// Returns the `Location` for the client, or `None` if `location` may lead to anything but the pod at `authority`.
///
/// `prefix` is the request's path up to `proxy`, and `path` is the rest.
pub(super) fn confine(location: &str, authority: &str, prefix: &str, path: &str) -> Option<String> {
    // Browsers ignore tabs, and treat a backslash as a slash.
    if location.contains('\t') || without_query(location).contains('\\') {
        return None;
    }

    let has_scheme = without_query(location).split('/').next().is_some_and(|first| first.contains(':'));
    let target = if has_scheme || location.starts_with("//") {
        let url = ["http://", "https://", "//"].into_iter().find_map(|start| location.strip_prefix(start))?;
        let host = authority.strip_suffix(":80").or(authority.strip_suffix(":443")).unwrap_or(authority);
        strip(url, authority).or(strip(url, host))?
    } else if location.starts_with('/') {
        location
    } else if path.is_empty() {
        // The client would resolve it against the parent of `proxy`.
        return stays_below(location).then(|| format!("{prefix}/{location}"));
    } else {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        return stays_below(&format!("{directory}/{location}")).then(|| location.to_owned());
    };

    let rest = strip(target, prefix).unwrap_or(target);
    stays_below(rest).then(|| format!("{prefix}{rest}"))
}

fn without_query(url: &str) -> &str {
    url.split(['?', '#']).next().unwrap_or_default()
}

/// Removes a prefix that ends at the end of a segment.
fn strip<'a>(url: &'a str, prefix: &str) -> Option<&'a str> {
    url.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']))
}

/// Returns whether the dot segments of a path never lead above its start.
fn stays_below(path: &str) -> bool {
    let path = without_query(path).to_ascii_lowercase().replace("%2e", ".");
    let depth = path.split('/').try_fold(0_usize, |depth, segment| match segment {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    });
    depth.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_stay_below_the_prefix() {
        let confined = |location: &str| confine(location, "pod:80", "/p/proxy", "/a/b");
        for (location, expected) in [
            ("/new?next=http://x/../..", "/p/proxy/new?next=http://x/../.."),
            ("/p/proxy/new", "/p/proxy/new"),
            ("/p/proxyx", "/p/proxy/p/proxyx"),
            ("http://pod:80/new", "/p/proxy/new"),
            ("http://pod/new", "/p/proxy/new"),
            ("../new", "../new"),
        ] {
            assert_eq!(confined(location).as_deref(), Some(expected), "{location}");
        }
        for location in [
            "/../x",
            "/p/proxy/../x",
            "../../x",
            "/%2E%2e/x",
            "/..\\x",
            "/.\t./x",
            "//other/x",
            "https://other/x",
            "https:/x",
            "http://pod:80@other/",
            "http://pod:80/../x",
        ] {
            assert_eq!(confined(location), None, "{location}");
        }
        assert_eq!(confine("exec", "pod:80", "/p/proxy", "").as_deref(), Some("/p/proxy/exec"));
    }
}
