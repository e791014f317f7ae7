// One lifecycle rule, as the XML element that S3 returns.
//
// A rule is never built again from the fields of a form. `change` sets single values in the element, so everything
// that the form does not have stays as it is: tags, sizes, dates, and elements that this file does not know.
import { count, number } from '../text.js';

/** The numbers that the form can change: the element of the action, and the element of the number in it. */
export const NUMBERS = {
  days: ['Expiration', 'Days'],
  oldDays: ['NoncurrentVersionExpiration', 'NoncurrentDays'],
  oldKept: ['NoncurrentVersionExpiration', 'NewerNoncurrentVersions'],
  uploadDays: ['AbortIncompleteMultipartUpload', 'DaysAfterInitiation'],
};

/** The elements that `describe` covers. */
const DESCRIBED = new Set([
  'ID',
  'Status',
  'Filter',
  'And',
  'Prefix',
  'Tag',
  'Key',
  'Value',
  'ObjectSizeGreaterThan',
  'ObjectSizeLessThan',
  'Date',
  'ExpiredObjectDeleteMarker',
  'ExpiredObjectAllVersions',
  'DelMarkerExpiration',
  ...Object.values(NUMBERS).flat(),
]);

/**
 * @typedef {object} Values The fields of the form. An empty number means that the rule does not have it.
 * @property {boolean} isEnabled
 * @property {string} [prefix] Absent if the form cannot change it.
 * @property {string} [days] Absent if the rule expires objects in another way, such as at a date.
 * @property {string} oldDays
 * @property {string} oldKept
 * @property {string} uploadDays
 */

/**
 * Returns the text of the element at the end of a path of names, or an empty text.
 * @param {Element} element
 * @param {string[]} names
 */
export const textAt = (element, ...names) => element.querySelector(`:scope > ${names.join(' > ')}`)?.textContent ?? '';

/**
 * Returns the values that the form can change.
 * @param {Element} rule
 * @returns {Values}
 */
export function valuesOf(rule) {
  const prefix = rule.querySelector('Prefix');
  const text = prefix?.textContent ?? '';
  // A text field removes line breaks. Next to other conditions, a new prefix would need another form of the filter.
  const canEditPrefix = prefix && !/[\r\n]/.test(text) && prefix.parentElement?.localName !== 'And';
  const canEditDays = !rule.querySelector(':scope > Expiration > :not(Days)');
  return {
    isEnabled: textAt(rule, 'Status') === 'Enabled',
    prefix: canEditPrefix ? text : undefined,
    days: canEditDays ? textAt(rule, ...NUMBERS.days) : undefined,
    oldDays: textAt(rule, ...NUMBERS.oldDays),
    oldKept: textAt(rule, ...NUMBERS.oldKept),
    uploadDays: textAt(rule, ...NUMBERS.uploadDays),
  };
}

/**
 * Appends a rule for all objects, without an action, and returns it.
 * @param {Element} configuration
 * @param {string} id
 */
export function append(configuration, id) {
  const rule = configuration.ownerDocument.createElementNS(configuration.namespaceURI, 'Rule');
  configuration.append(rule);
  child(rule, 'ID').textContent = id;
  child(child(rule, 'Filter'), 'Prefix');
  child(rule, 'Status').textContent = 'Enabled';
  return rule;
}

/**
 * Sets the values that differ from those of the rule. Throws if the rule has no action after that.
 * @param {Element} rule
 * @param {Values} values
 */
export function change(rule, values) {
  const old = valuesOf(rule);
  // Without days, the rule deletes the other versions at once. A rule that S3 has stored in that form may stay so.
  if (values.oldKept && !values.oldDays && (old.oldDays || !old.oldKept)) {
    throw new Error('To keep some old versions, enter the days after which the others are deleted.');
  }
  if (values.isEnabled !== old.isEnabled) child(rule, 'Status').textContent = values.isEnabled ? 'Enabled' : 'Disabled';

  const prefix = rule.querySelector('Prefix');
  if (prefix && old.prefix !== undefined && values.prefix !== undefined) prefix.textContent = values.prefix;

  for (const key of /** @type {(keyof typeof NUMBERS)[]} */ (Object.keys(NUMBERS))) {
    const value = values[key];
    if (value === undefined || old[key] === undefined || value === old[key]) continue;
    const action = child(rule, NUMBERS[key][0]);
    const element = child(action, NUMBERS[key][1]);
    if (value) element.textContent = value;
    else element.remove();
    if (action.children.length === 0) action.remove();
  }

  if (!rule.querySelector(':scope > :not(ID, Status, Filter, Prefix)')) {
    throw new Error('A rule must delete something. Enter at least one number of days.');
  }
}

/**
 * Returns the child with this name. Appends it if there is none.
 * @param {Element} parent
 * @param {string} name
 */
function child(parent, name) {
  return (
    parent.querySelector(`:scope > ${name}`) ??
    parent.appendChild(parent.ownerDocument.createElementNS(parent.namespaceURI, name))
  );
}

/**
 * Returns what a rule does, in sentences.
 * @param {Element} rule
 */
export function describe(rule) {
  /** @param {string[]} path */
  const days = path => textAt(rule, ...path) && count(Number(textAt(rule, ...path)), 'day');
  const date = textAt(rule, 'Expiration', 'Date').slice(0, 10);
  const kept = textAt(rule, ...NUMBERS.oldKept);
  const afterDeletion = days(['DelMarkerExpiration', 'Days']);
  const unknown = [...rule.querySelectorAll('*')].map(it => it.localName).filter(name => !DESCRIBED.has(name));
  return [
    `Applies to ${scope(rule)}.`,
    days(NUMBERS.days) && `Deletes them after ${days(NUMBERS.days)}.`,
    textAt(rule, 'Expiration', 'ExpiredObjectAllVersions') === 'true' && 'Deletes all their versions with them.',
    date && `Deletes them from ${date} on.`,
    textAt(rule, 'Expiration', 'ExpiredObjectDeleteMarker') === 'true' && 'Removes delete markers without versions.',
    days(NUMBERS.oldDays) &&
      `Deletes old versions after ${days(NUMBERS.oldDays)}${kept && `, except the newest ${kept}`}.`,
    kept && !days(NUMBERS.oldDays) && `Deletes old versions of any age, except the newest ${kept}.`,
    afterDeletion && `Deletes all versions of a file ${afterDeletion} after the file was deleted.`,
    days(NUMBERS.uploadDays) && `Aborts incomplete uploads after ${days(NUMBERS.uploadDays)}.`,
    unknown.length > 0 && `Has settings that this page cannot show: ${[...new Set(unknown)].join(', ')}.`,
  ]
    .filter(Boolean)
    .join(' ');
}

/**
 * Returns the objects that match the filter of a rule, such as `files that begin with “logs/”`.
 * @param {Element} rule
 */
export function scope(rule) {
  const prefix = rule.querySelector('Prefix')?.textContent;
  const larger = rule.querySelector('ObjectSizeGreaterThan')?.textContent;
  const smaller = rule.querySelector('ObjectSizeLessThan')?.textContent;
  const conditions = [
    prefix && `begin with “${prefix}”`,
    ...[...rule.querySelectorAll('Tag')].map(tag => `have the tag “${textAt(tag, 'Key')}=${textAt(tag, 'Value')}”`),
    larger && `are larger than ${number(BigInt(larger))} bytes`,
    smaller && `are smaller than ${number(BigInt(smaller))} bytes`,
  ].filter(Boolean);
  return conditions.length ? `files that ${conditions.join(' and ')}` : 'all files';
}
