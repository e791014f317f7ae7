// Turns events into rows that say who did what, and where.
//
// The store records a change, and a moment later the gateway records the request with its author. No id links the two,
// so a request takes the oldest recent change of its kind and subject. Who, what and where come from the request.
import { diskName } from './node.js';
import { size, span } from './text.js';

/** @typedef {Admin.EventInfo & { who?: string, key?: string, where?: string }} Row */

/** The longest time between a change and the record of its request, in ms. It is a guess. */
const WITHIN = 5000;

/** @type {[RegExp, RegExp][]} Requests, and the kind and text of their changes. The first match counts. */
const EFFECTS = [
  [/^CreateBucket$|^start_fork/, /^bucket-created/],
  [/^DeleteBucket$/, /^bucket-removed/],
  [/_history$/, /^bucket-changed.*: .*(history|snapshot|target|mirror)/],
  [/_rewrite$/, /^bucket-changed.*: a rewrite/],
  [/_quota$/, /^bucket-changed.*: (?!.*(history|snapshot|rewrite))/],
  [/Bucket|PublicAccess|ObjectLock|_bucket_policy/, /^bucket-changed[^:]*$/],
  [/AccessKey|_key$/, /^key-/],
  [/^[A-Z]|_account$/, /^identity-/],
  [/^lose_node$/, /^node-lost/],
  [/_node$|_class$/, /^node-(?!down|up|returned|lost|named)/],
  [/_repairs$/, /^repairs-/],
  [/secret|limit|redundancy|issuer|target|named_keys/, /^setting-/],
];

/** @type {Record<string, string>} */
const PAST = {
  begin: 'Began',
  put: 'Set',
  set: 'Set',
  run: 'Ran',
  stop: 'Stopped',
  keep: 'Kept',
  lose: 'Gave up',
  tag: 'Tagged',
  untag: 'Untagged',
};

/** @param {Admin.EventInfo[]} events Oldest first, like the result. */
export function rowsOf(events) {
  /** @type {Row[]} */
  const rows = [];
  /** @type {Row[]} */
  let unclaimed = [];
  for (const event of events) {
    const request =
      event.kind === 'changed' && /^(\w+) ?(?:on )?(.*), by (.*?)(?: with the key (\S*))?$/s.exec(event.text);
    if (!request) {
      const row = { ...event, text: readable(event) };
      rows.push(row);
      unclaimed.push(row);
      continue;
    }

    const [, action, subjects, who, key] = request;
    // The text has the names of disks, and the subject has their addresses, like the subject of the change.
    const names = event.subject.split(', ');
    const effect = EFFECTS.find(([pattern]) => pattern.test(action))?.[1];
    unclaimed = unclaimed.filter(it => !it.who && Date.parse(event.time) - Date.parse(it.time) <= WITHIN);
    const change = unclaimed.find(
      it =>
        effect?.test(`${it.kind} ${it.text}`) &&
        (!subjects || action === 'CreateAccessKey' || names.includes(it.subject.replace(/.*[ /]/, ''))),
    );
    const detail = change?.text.match(/: .*/s)?.[0] ?? '';
    const facts = { who, key, text: inWords(action) + detail, where: detail ? diskName(names[0]) : subjects };
    // The event of a disk already says what has happened to it, and more exactly than the name of the request.
    if (change) Object.assign(change, change.kind.startsWith('node-') ? { who, key } : facts);
    else rows.push({ ...event, ...facts });
  }
  return rows;
}

/** @param {Admin.EventInfo} event */
const readable = ({ text }) =>
  text
    .replace(/(?<=lasts )(\d+) s/, (_, seconds) => span(Number(seconds)))
    .replace(/(?<= )(\d+) bytes/, (_, bytes) => size(Number(bytes)));

/** @param {string} action Returns `Changed history` for `change_history`, and `Set bucket policy` for `PutBucketPolicy`. */
function inWords(action) {
  const [verb, ...rest] = action
    .replace(/^go_/, '')
    .replace(/(?<=[a-z])[A-Z]/g, '_$&')
    .toLowerCase()
    .split('_');
  return [PAST[verb] ?? verb[0].toUpperCase() + verb.slice(1).replace(/e?$/, 'ed'), ...rest].join(' ');
}
