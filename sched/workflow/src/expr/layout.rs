//! Go's time layouts, which show how the reference time `Mon Jan 2 15:04:05 MST 2006` is written.

use k8s_openapi::jiff::civil::{Date, DateTime, Time};
use k8s_openapi::jiff::tz::{Offset, TimeZone};
use k8s_openapi::jiff::{ToSpan, Zoned};

pub(crate) const RFC3339_NANO: &str = "2006-01-02T15:04:05.999999999Z07:00";

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// An element comes before those that it starts with.
#[rustfmt::skip]
const ELEMENTS: [&str; 33] = [
    "January", "Jan", "Monday", "Mon", "MST", "2006", "002", "01", "02", "03", "04", "05", "06", "15", "1", "2",
    "__2", "_2", "3", "4", "5", "PM", "pm",
    "-070000", "-07:00:00", "-0700", "-07:00", "-07", "Z070000", "Z07:00:00", "Z0700", "Z07:00", "Z07",
];

#[derive(Clone, Copy)]
enum Part<'a> {
    Element(&'a str),
    /// A separator, then zeros for a fixed number of digits or nines for as many as are needed.
    Fraction(&'a str),
    Literal(char),
}

fn parts(mut layout: &str) -> impl Iterator<Item = Part<'_>> {
    std::iter::from_fn(move || {
        let first = layout.chars().next()?;
        let element = ELEMENTS.into_iter().find(|element| match layout.strip_prefix(element) {
            Some(rest) if matches!(*element, "Jan" | "Mon") => {
                !rest.starts_with(|c: char| c.is_ascii_lowercase())
            }
            Some(rest) if *element == "_2" => !rest.starts_with("006"),
            rest => rest.is_some(),
        });
        let (part, length) = match (element, fraction(layout)) {
            (Some(element), _) => (Part::Element(element), element.len()),
            (_, Some(fraction)) => (Part::Fraction(fraction), fraction.len()),
            _ => (Part::Literal(first), first.len_utf8()),
        };
        layout = &layout[length..];
        Some(part)
    })
}

fn fraction(layout: &str) -> Option<&str> {
    let digits = leading_digits(layout.strip_prefix(['.', ','])?, usize::MAX);
    let is_uniform = ['0', '9'].into_iter().any(|digit| digits.chars().all(|c| c == digit));
    (is_uniform && !digits.is_empty()).then(|| &layout[..=digits.len()])
}

fn leading_digits(text: &str, most: usize) -> &str {
    &text[..text.bytes().take(most).take_while(u8::is_ascii_digit).count()]
}

pub(super) fn month(time: &Zoned) -> (i8, &'static str) {
    (time.month(), MONTHS[time.month() as usize - 1])
}

pub(crate) fn weekday(time: &Zoned) -> (i8, &'static str) {
    let number = time.weekday().to_sunday_zero_offset();
    (number, WEEKDAYS[number as usize])
}

pub(super) fn format(time: &Zoned, layout: &str) -> String {
    let text = |part| match part {
        Part::Literal(c) => c.into(),
        Part::Element(element) => format_element(time, element),
        Part::Fraction(shape) => {
            let all = format!("{}{:09}", &shape[..1], time.subsec_nanosecond());
            let fixed = super::clip(&all, shape.len());
            if shape.ends_with('0') { fixed } else { fixed.trim_end_matches(['0', '.', ',']) }.into()
        }
    };
    parts(layout).map(text).collect()
}

fn format_element(time: &Zoned, element: &str) -> String {
    let padded = |number: i16| format!("{number:0width$}", width = element.len());
    match element {
        "January" => month(time).1.into(),
        "Jan" => month(time).1[..3].into(),
        "Monday" => weekday(time).1.into(),
        "Mon" => weekday(time).1[..3].into(),
        "2006" => padded(time.year()),
        "06" => padded(time.year().rem_euclid(100)),
        "01" | "1" => padded(time.month().into()),
        "02" | "2" => padded(time.day().into()),
        "_2" => format!("{:2}", time.day()),
        "002" => padded(time.day_of_year()),
        "__2" => format!("{:3}", time.day_of_year()),
        "15" => padded(time.hour().into()),
        "03" | "3" => padded(((time.hour() + 11) % 12 + 1).into()),
        "04" | "4" => padded(time.minute().into()),
        "05" | "5" => padded(time.second().into()),
        "PM" => if time.hour() < 12 { "AM" } else { "PM" }.into(),
        "pm" => if time.hour() < 12 { "am" } else { "pm" }.into(),
        "MST" if time.offset() != Offset::UTC && time.time_zone().to_fixed_offset().is_ok() => {
            format_element(time, "-0700")
        }
        "MST" => time.time_zone().to_offset_info(time.timestamp()).abbreviation().into(),
        _ if element.starts_with('Z') && time.offset() == Offset::UTC => "Z".into(),
        _ => {
            let sign = if time.offset().is_negative() { '-' } else { '+' };
            let seconds = time.offset().seconds().abs();
            let fields = [seconds / 3600, seconds / 60 % 60, seconds % 60].map(|field| format!("{field:02}"));
            let all = fields.join(if element.contains(':') { ":" } else { "" });
            format!("{sign}{}", &all[..element.len() - 1])
        }
    }
}

/// The time at which a zone's clocks show `clock`. Where they skip or repeat it, the choice is Go's.
pub(super) fn resolve(clock: DateTime, zone: &TimeZone) -> Option<Zoned> {
    let guess = zone.to_offset(Offset::UTC.to_timestamp(clock).ok()?);
    let offset = zone.to_offset(guess.to_timestamp(clock).ok()?);
    Some(offset.to_timestamp(clock).ok()?.to_zoned(zone.clone()))
}

/// Reads a time. It is in `zone` unless the text has a zone of its own.
pub(super) fn parse(text: &str, layout: &str, zone: &TimeZone) -> Option<Zoned> {
    let mut reader = Reader { rest: text, ..Reader::default() };
    let mut parts = parts(layout).peekable();
    while let Some(part) = parts.next() {
        match part {
            Part::Literal(' ') => {
                while parts.next_if(|part| matches!(part, Part::Literal(' '))).is_some() {}
                if !reader.rest.is_empty() {
                    reader.rest = reader.rest.strip_prefix(' ')?.trim_start_matches(' ');
                }
            }
            Part::Literal(c) => reader.rest = reader.rest.strip_prefix(c)?,
            Part::Fraction(shape) => {
                let length = reader.fraction();
                (shape.ends_with('9') || length == shape.len()).then_some(())?;
            }
            Part::Element(element) => {
                reader.element(element)?;
                // Seconds may have a fraction that the layout does not show.
                if matches!(element, "05" | "5") && !matches!(parts.peek(), Some(Part::Fraction(_))) {
                    reader.fraction();
                }
            }
        }
    }
    reader.rest.is_empty().then(|| reader.time(zone))?
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    year: i16,
    month: Option<i8>,
    day: Option<i8>,
    day_of_year: Option<i16>,
    hour: i8,
    is_afternoon: Option<bool>,
    minute: i8,
    second: i8,
    nanosecond: i32,
    offset: Option<Offset>,
    abbreviation: Option<&'a str>,
}

impl Reader<'_> {
    fn element(&mut self, element: &str) -> Option<()> {
        let width = element.len();
        if element.starts_with('_') {
            self.rest = self.rest.trim_start_matches(' ');
        }
        match element {
            "January" | "Jan" => self.month = Some(self.name(&MONTHS, element)? + 1),
            "Monday" | "Mon" => drop(self.name(&WEEKDAYS, element)?),
            "2006" => self.year = self.number(4, 4)?,
            "06" => {
                self.year = self.number(2, 2).map(|year: i16| year + if year < 69 { 2000 } else { 1900 })?
            }
            "01" | "1" => self.month = Some(self.number(width, 2)?),
            "02" => self.day = Some(self.number(2, 2)?),
            "2" | "_2" => self.day = Some(self.number(1, 2)?),
            "002" => self.day_of_year = Some(self.number(3, 3)?),
            "__2" => self.day_of_year = Some(self.number(1, 3)?),
            "15" => self.hour = self.number(1, 2)?,
            "03" | "3" => self.hour = self.number(width, 2).filter(|hour| *hour <= 12)?,
            "04" | "4" => self.minute = self.number(width, 2)?,
            "05" | "5" => self.second = self.number(width, 2)?,
            "PM" | "pm" => self.is_afternoon = Some(self.name(&["am", "pm"], element)? == 1),
            "MST" if self.rest.starts_with(['+', '-']) => self.offset = Some(self.utc_offset("-07")?),
            "MST" => {
                let length = self.rest.bytes().take_while(u8::is_ascii_uppercase).count();
                let (name, rest) = self.rest.split_at(length);
                self.abbreviation = Some((3..=5).contains(&length).then_some(name)?);
                self.rest = rest;
            }
            _ => self.offset = Some(self.utc_offset(element)?),
        }
        Some(())
    }

    fn number<T: std::str::FromStr>(&mut self, fewest: usize, most: usize) -> Option<T> {
        let digits = leading_digits(self.rest, most);
        self.rest = &self.rest[digits.len()..];
        digits.parse().ok().filter(|_| digits.len() >= fewest)
    }

    /// The position of the name that follows, which is shortened if `element` is.
    fn name(&mut self, names: &[&str], element: &str) -> Option<i8> {
        names.iter().zip(0..).find_map(|(name, position)| {
            let name = if element.len() == 3 { &name[..3] } else { name };
            let (start, rest) = self.rest.split_at_checked(name.len())?;
            self.rest = start.eq_ignore_ascii_case(name).then_some(rest)?;
            Some(position)
        })
    }

    /// Reads a fraction of a second, if one follows, and returns its length.
    fn fraction(&mut self) -> usize {
        let digits = leading_digits(self.rest.strip_prefix(['.', ',']).unwrap_or_default(), usize::MAX);
        if digits.is_empty() {
            return 0;
        }
        self.nanosecond = format!("{digits:0<9.9}").parse().unwrap_or_default();
        self.rest = &self.rest[digits.len() + 1..];
        digits.len() + 1
    }

    fn utc_offset(&mut self, element: &str) -> Option<Offset> {
        if let Some(rest) = self.rest.strip_prefix('Z').filter(|_| element.starts_with('Z')) {
            self.rest = rest;
            return Some(Offset::UTC);
        }
        let sign = if self.name(&["+", "-"], "")? == 0 { 1 } else { -1 };
        let fields = element.bytes().filter(u8::is_ascii_digit).count() / 2;
        let mut seconds = 0;
        for unit in [3600, 60, 1].into_iter().take(fields) {
            if unit != 3600 && element.contains(':') {
                self.rest = self.rest.strip_prefix(':')?;
            }
            seconds += unit * self.number(2, 2).filter(|field: &i32| *field <= 60)?;
        }
        Offset::from_seconds(sign * seconds).ok()
    }

    fn time(&self, zone: &TimeZone) -> Option<Zoned> {
        let mut date = Date::new(self.year, self.month.unwrap_or(1), self.day.unwrap_or(1)).ok()?;
        if let Some(day) = self.day_of_year {
            date = date.first_of_year().checked_add((day - 1).days()).ok()?;
            let agrees = self.month.is_none_or(|month| month == date.month())
                && self.day.is_none_or(|day| day == date.day());
            (agrees && date.year() == self.year).then_some(())?;
        }
        let hour = match (self.is_afternoon, self.hour) {
            (Some(true), hour @ ..12) => hour + 12,
            (Some(false), 12) => 0,
            (_, hour) => hour,
        };
        let clock = date.to_datetime(Time::new(hour, self.minute, self.second, self.nanosecond).ok()?);
        let offset = match (self.offset, self.abbreviation) {
            (Some(offset), _) => offset,
            (None, None) => return resolve(clock, zone),
            (None, Some(name)) => match abbreviated(name, clock, zone) {
                Some(offset) => offset,
                // Go keeps an abbreviation that the zone does not have, and takes the time as UTC.
                None => return resolve(clock, &TimeZone::posix(&format!("{name}0")).ok()?),
            },
        };
        let at = offset.to_timestamp(clock).ok()?;
        let is_local = zone.to_offset(at) == offset || (self.offset.is_none() && offset != Offset::UTC);
        Some(at.to_zoned(if is_local { zone.clone() } else { TimeZone::fixed(offset) }))
    }
}

/// The offset that an abbreviation has in a zone, in the winter or the summer around `clock`.
fn abbreviated(name: &str, clock: DateTime, zone: &TimeZone) -> Option<Offset> {
    [0, 6, -6].into_iter().find_map(|months| {
        let info = zone.to_offset_info(resolve(clock.checked_add(months.months()).ok()?, zone)?.timestamp());
        (info.abbreviation() == name).then(|| info.offset())
    })
}
