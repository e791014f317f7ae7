// Numbers, sizes and times as text. `kvfs status` shows them in the same way.

const numbers = new Intl.NumberFormat('en');
export const number = value => numbers.format(value);

/** Returns a number and its noun, such as `1 chunk` or `2,140 chunks`. */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
const unitOf = bytes => Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);

/** Returns a size with three digits, such as `15.0 MiB`. */
export function size(bytes) {
  const unit = unitOf(bytes);
  const value = bytes / 1024 ** unit;
  const digits = unit === 0 || value >= 100 ? 0 : value >= 10 ? 1 : 2;
  return `${value.toFixed(digits)} ${units[unit]}`;
}

/** Returns two sizes, such as `10.3 of 64.0 GiB` or `10.3 GiB of 3.64 TiB`. */
export const part = (bytes, all) =>
  `${unitOf(bytes) === unitOf(all) ? size(bytes).split(' ')[0] : size(bytes)} of ${size(all)}`;

/** Returns a time such as `43 s` or `12 min`. */
export function span(seconds) {
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

const clock = new Intl.DateTimeFormat('en', { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' });
const date = new Intl.DateTimeFormat('en', { day: 'numeric', month: 'short', year: 'numeric' });
export const time = moment => clock.format(moment);
const seconds = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });

/** Returns the time of day, such as `13:51:07`. */
export const clockTime = text => seconds.format(new Date(text));

/** Returns the day, such as `today` or `Dec 12, 2026`. */
export function day(text) {
  const then = new Date(text);
  return then.toDateString() === new Date().toDateString() ? 'today' : date.format(then);
}

/** Returns when something happened, such as `today, 13:51` or `Dec 12, 2026`. */
export const moment = text => (day(text) === 'today' ? `today, ${time(new Date(text))}` : day(text));

/** Returns a message of the store as a full sentence. The name kvfs gets no capital letter. */
export const sentence = text =>
  `${text.replace(/^(?!kvfs\b)./, it => it.toUpperCase())}${/[.!?]$/.test(text) ? '' : '.'}`;

/** Decodes a part of an address. Some keys of objects are no valid text, and stay encoded. */
export function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
