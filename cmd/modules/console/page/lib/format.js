// Numbers, times, names and commands as text.

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {number} n */
export function count(n) {
  return n < 1000000 ? Math.round(n).toLocaleString("en") : compact.format(n);
}

/** @param {number} n @param {string} noun */
export function plural(n, noun) {
  return `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
}

/** @param {number} perSecond */
export function rate(perSecond) {
  if (perSecond > 0 && perSecond < 0.1) return "<0.1/s";
  return `${perSecond > 0 && perSecond < 10 ? perSecond.toFixed(1) : count(perSecond)}/s`;
}

/** @param {number} part @param {number} whole */
export function percent(part, whole) {
  const share = part > 0 ? Math.min(100, (100 * part) / Math.max(whole, part)) : 0;
  if (share > 0 && share < 0.1) return "<0.1%";
  if (share > 99 && share < 100) return ">99%";
  return `${share > 0 && share < 10 ? share.toFixed(1) : Math.round(share)}%`;
}

/** @param {number | undefined} ms */
export function duration(ms) {
  if (ms === undefined) return "–";
  if (ms < 1) return "<1 ms";
  if (ms > 2 ** 31) return ">64 s"; // the last bucket of a histogram
  return ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`;
}

/** @param {number} n */
export function bytes(n) {
  const power = Math.min(3, Math.floor(Math.log10(Math.max(n, 1)) / 3));
  const value = n / 1000 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${["B", "kB", "MB", "GB"][power]}`;
}

/** A percentile that is only known as the upper bound of a bucket. @param {number | undefined} ms */
export function atMost(ms) {
  return duration(ms).replace(/^\d/, "≤\u202f$&");
}

/** All times are in UTC, like those in the server's texts and in documents. @param {string | number} time */
export function clock(time) {
  return new Date(time).toLocaleTimeString("en-GB", { timeZone: "UTC" });
}

/** @param {string | number} time */
export function date(time) {
  return new Date(time).toLocaleDateString("en-GB", { day: "numeric", month: "short", timeZone: "UTC" });
}

/** A time of day, with its date unless that is the date of `day`. @param {string | number} time @param {string | number} day */
function dated(time, day) {
  return date(time) === date(day) ? clock(time) : `${date(time)} ${clock(time)}`;
}

/** @param {string | number} time */
export function moment(time) {
  return `${dated(time, Date.now())} UTC`;
}

/** @param {string | number} from @param {string | number} to */
export function span(from, to) {
  return `${dated(from, Date.now())} to ${dated(to, from)} UTC`;
}

/** "5 minutes ago", "in 3 days". @param {string} time */
export function relative(time) {
  const seconds = (Date.parse(time) - Date.now()) / 1000;
  /** @type {[Intl.RelativeTimeFormatUnit, number][]} */
  const units = [["year", 31536000], ["day", 86400], ["hour", 3600], ["minute", 60]];
  const [unit, size] = units.find(([, size]) => Math.abs(seconds) >= size) ?? [];
  if (!unit || !size) return seconds > 5 ? "in less than a minute" : "just now";
  return new Intl.RelativeTimeFormat("en").format(Math.round(seconds / size), unit);
}

/** A message of the server as a sentence. @param {string} text */
export function sentence(text) {
  return text.replace(/^(?!weft)[a-z](?=[a-z]*\s)/, (first) => first.toUpperCase()).replace(/([^.!?])$/, "$1.");
}

/** "web.shop.svc.cluster.local" is "web.shop", and "web" in the namespace default. @param {string} name */
export function shortName(name) {
  return name.replace(/^([^.]+)\.default\.svc\..*|^([^.]+\.[^.]+)\.svc\..*/, "$1$2");
}

/** Who made a change, without the ID of their process or credential. @param {string} who */
export function person(who) {
  return who.match(/sudo by (.+)$/)?.[1] ?? who.match(/^uid \d+ \((.+?)\)/)?.[1] ?? who.replace(/ \(credential \w+\)$/, "");
}

/** @param {string[]} names */
export function someOf(names, most = 6) {
  return names.slice(0, most).join(", ") + (names.length > most ? ` and ${names.length - most} more` : "");
}

/** @param {string} text @param {number} most */
export function cut(text, most) {
  return text.length > most ? `${text.slice(0, most - 1)}…` : text;
}

/** @param {string} word */
function quote(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  return `'${word.replace(/\p{Cc}/gu, "?").replaceAll("'", "'\\''")}'`;
}

/**
 * A command line that is safe to paste into a shell. Flags without a value are left out.
 * @param {(string | number)[]} words @param {Record<string, string | number | boolean | string[] | undefined>} [flags]
 */
export function commandLine(words, flags = {}) {
  const given = Object.entries(flags).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => (!value ? [] : value === true ? [`--${name}`] : [`--${name}`, value])),
  );
  return ["weft", ...words, ...given].map((word) => quote(String(word))).join(" ");
}

/** @param {string} a @param {string} b */
export function byText(a, b) {
  return a < b ? -1 : a > b ? 1 : 0;
}
