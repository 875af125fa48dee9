//! Values as people write them.

use super::*;
use proptest::prelude::*;

#[test]
fn a_duration_is_read_in_each_spelling_with_one_meaning() {
    for (text, seconds) in [("90", 90), (" 90s ", 90), ("10m", 600), ("1h30m", 5400), ("1m5", 65), ("0", 0)] {
        assert_eq!(duration(text), Ok(Understood { value: Span::seconds(seconds), usual: true }), "{text}");
    }
    for text in ["1.5h", "1,5 h", "1h 30m", "1H30m", "90\u{a0}min", "1 Hour 30 Minutes", "5400000ms", "5400.000s"] {
        assert_eq!(duration(text), Ok(Understood { value: Span::seconds(5400), usual: false }), "{text}");
    }
}

#[test]
fn any_other_duration_is_refused_with_the_cause() {
    for (texts, cause) in [
        (&["1h30", "1h 30", "2d12", "5s5"][..], "has no unit"),
        (&["1:30", "01:30:00"], "hours or minutes"),
        (&["1,500", "1.500", "1,500s", "1.500 min"], "thousands"),
        (&["6M"], "months"),
        (&["1.2345s"], "whole milliseconds"),
        (&["99999999999999999999"], "too large"),
        (&["10m\u{200b}"], "invisible character (U+200B)"),
        (&["", " ", "m", "-1", "1x", "s5", "1.5", "1 000", "1e3", "1.h", "1 month"], "write seconds"),
    ] {
        for text in texts {
            assert!(duration(text).is_err_and(|error| error.to_string().contains(cause)), "{text:?}");
        }
    }
}

#[test]
fn memory_counts_mebibytes_unless_it_has_a_unit() {
    for (text, value) in [("2048", 2048), ("512M", 512), (" 2 GiB ", 2048), ("1t", 1 << 20), ("3mib", 3), ("0", 0)] {
        assert_eq!(mebibytes(text), Ok(Understood { value, usual: true }), "{text}");
    }
    for text in ["1.5G", "1,5 GB", "1536MB", "1536Mi", "1572864 KiB", "1572863k"] {
        assert_eq!(mebibytes(text), Ok(Understood { value: 1536, usual: false }), "{text}");
    }
    for text in ["", "G", "-1", "+1", "1.5", "2,048", "2.048M", "2 048", "2 G G", "18446744073709551615T", "1e3", "٣"]
    {
        assert!(mebibytes(text).is_err(), "{text}");
    }
}

#[test]
fn a_switch_is_a_word_or_a_number() {
    let read = |text| switch(text).ok().map(|read| (read.value, read.usual));
    assert_eq!(["TRUE", " on", "2"].map(read), [Some((true, true)); 3]);
    assert_eq!(["No", "00"].map(read), [Some((false, true)); 2]);
    assert_eq!(["Y", "n", "1.0", "disabled"].map(read), [Some((true, false)), Some((false, false)), None, None]);
}

#[test]
fn an_address_is_refused_with_the_cause() {
    for text in ["192.0.2.1", "2001:DB8::1", "fe80::1%eth0", "node_1", "node1.example.", "10.rack.example", "3com"] {
        assert_eq!(host(text), Ok(()), "{text}");
    }
    for (texts, cause) in [
        (&["192.0.2.300", "192.0.2", "192.0.2.1.", "192.0.2.1O", "192.0.2,1.5", "192..2.1", "7"][..], "four numbers"),
        (&["192.0.2.010"], "octal"),
        (&["192.0.2.1/24"], "length of its network"),
        (&["192.0.2.1:5405"], "port"),
        (&["https://bmc"], "URL"),
        (&["[2001:db8::1]"], "brackets"),
        (&["2001:db8:::1"], "eight groups"),
        (&["node1 "], "blank"),
        (&["node\u{2013}1"], "typographic dash (U+2013)"),
        (&["", "a..example", "a b"], "write a name"),
    ] {
        for text in texts {
            assert!(host(text).is_err_and(|error| error.to_string().contains(cause)), "{text:?}");
        }
    }
    assert!(ip("node1").is_err() && ip("::1").is_ok());
}

#[test]
fn misleading_characters_are_shown_and_words_of_other_languages_stay() {
    for (text, shown) in [
        ("mail\u{200b}", "mail<U+200B>"),
        ("a\u{a0}b", "a<U+00A0>b"),
        ("a\u{200d}b", "a<U+200D>b"),
        ("m\u{430}il", "m<U+0430>il"),
        ("\u{201c}db\u{201d}", "<U+201C>db<U+201D>"),
    ] {
        assert_eq!(visible(text), shown);
    }
    for text in ["Büro 2", "сервер с базой", "СерверSQL", "日本語", "می\u{200c}خواهم", "👩\u{200d}🔧", "a \u{2013} b"]
    {
        assert_eq!(misleading(text), None, "{text}");
    }
}

/// How the first release reads a duration.
fn released(text: &str) -> Option<Span> {
    let (mut total, mut number) = (0u64, None::<u64>);
    for c in text.trim().chars() {
        if let Some(digit) = c.to_digit(10) {
            number = Some(number.unwrap_or(0).checked_mul(10)?.checked_add(digit.into())?);
        } else {
            let unit = [1, 60, 3600, 86_400, 604_800, 31_536_000]["smhdwy".find(c)?];
            total = total.checked_add(number.take()?.checked_mul(unit)?)?;
        }
    }
    if text.trim().is_empty() {
        return None;
    }
    total.checked_add(number.unwrap_or(0))?.checked_mul(1000).map(Span)
}

proptest! {
    #[test]
    fn exactly_the_usual_durations_are_read_as_the_first_release_reads_them(
        text in " ?([0-9]{0,3}[smhdwy]?){0,4}|[0-9]{15,22}[sy]?|[0-9smhH .,]{0,6}"
    ) {
        let usual = match duration(&text) {
            Ok(read) => read.usual.then_some(read.value),
            Err(ValueError::NoLastUnit(sum)) => sum,
            Err(_) => None,
        };
        prop_assert_eq!(usual, released(&text));
    }

    #[test]
    fn any_text_is_read_or_refused_without_a_panic(text in ".{0,40}|[0-9]{1,45}[.,]?[0-9]{0,45}[MGTsy]?") {
        let _ = (duration(&text), mebibytes(&text), switch(&text), ip(&text), visible(&text));
    }

    #[test]
    fn a_duration_survives_printing_and_reading(millis in prop_oneof![0u64..100_000, any::<u64>()]) {
        prop_assert_eq!(Span(millis).to_string().parse(), Ok(Span(millis)));
    }
}
