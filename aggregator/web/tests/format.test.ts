import { expect, test } from "vitest";
import { count, duration, plural, sanitize, shortTime } from "../src/format";

test("large counts are abbreviated and nouns are pluralized", () => {
  expect([0, 99_999, 123_456, 1_204_310, 18_350_211_904].map(count)).toEqual([
    "0",
    "99,999",
    "123,456",
    "1.2 million",
    "18.4 billion",
  ]);
  expect([1, 2].map((value) => plural(value, "alert"))).toEqual(["1 alert", "2 alerts"]);
});

test("longer durations use coarser units", () => {
  const [second, minute, hour] = [1000, 60_000, 3_600_000];
  expect(
    [40 * second, 4 * minute, 2 * hour, 2 * hour + 7 * minute, 80 * hour].map(duration),
  ).toEqual(["40s", "4m", "2h", "2h 7m", "3 days"]);
});

test("times before today include the day", () => {
  const now = Date.parse("2026-11-24T12:00:00Z");
  expect(shortTime("2026-11-24T11:14:07Z", now)).toMatch(/^\d\d:\d\d$/);
  expect(shortTime("2026-11-22T11:14:07Z", now)).toMatch(/^Sun \d\d:\d\d$/);
  expect(shortTime("2026-11-01T11:14:07Z", now)).toMatch(/^Nov 1 \d\d:\d\d$/);
});

test("deceptive characters are escaped", () => {
  expect(sanitize("a\u202Egnp.exe")).toBe("a‹U+202E›gnp.exe");
  expect(sanitize("\u001b[31m\n")).toBe("‹U+001B›[31m‹U+000A›");
  expect(sanitize("\u0430dmin администратор")).toBe("‹U+0430›dmin администратор");
  expect(sanitize("<b>Müller</b>")).toBe("<b>Müller</b>");
});
