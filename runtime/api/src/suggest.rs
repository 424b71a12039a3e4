//! Spelling suggestions for "did you mean" hints.

/// Returns the candidate closest to a misspelt word, if its edit distance is small enough.
pub fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // The input can have any length, but no candidate is longer than this.
    if word.len() > 80 {
        return None;
    }
    let allowed = (word.len() / 3).clamp(1, 4);
    let lower = word.to_lowercase();
    candidates
        .map(|candidate| (strsim::osa_distance(&lower, &candidate.to_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_closest_field() {
        let fields = ["livenessProbe", "readinessProbe", "image", "name", "env", "args"];
        let table = [
            ("livenesProbe", Some("livenessProbe")),
            ("livenessprobe", Some("livenessProbe")),
            ("iamge", Some("image")),
            ("arg", Some("args")),
            ("naem", Some("name")),
            ("somethingElse", None),
        ];
        for (word, expected) in table {
            assert_eq!(nearest(word, fields.into_iter()), expected, "{word}");
        }
    }
}
