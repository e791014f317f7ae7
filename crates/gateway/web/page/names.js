// Shows names that users have chosen, on the page and in commands, so that one cannot pass for another.

/** Control characters, direction marks and others without a shape. The joiners of emoji and scripts are left out. */
const INVISIBLE = /(?!\u200c|\u200d)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/**
 * Returns a text in which invisible characters and outer spaces have a sign, as in `␣a⟨U+202E⟩.txt`.
 * @param {string} text
 */
export const visible = text =>
  text
    .replace(INVISIBLE, it => `⟨U+${it.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')}⟩`)
    .replace(/^\s+|\s+(?=\/?$)/g, it => '␣'.repeat(it.length));

/**
 * Throws if a new name of a file or a folder is probably a mistake. S3 would accept it, but file systems do not.
 * @param {string} name
 */
export function checkName(name) {
  if (/^\.{0,2}$/.test(name.trim())) throw new Error('A name cannot be empty, “.” or “..”.');
  if (name !== name.trim()) throw new Error(`The name “${visible(name)}” begins or ends with a space. Remove it.`);
  if (name.includes('/')) throw new Error('A name cannot contain “/”.');
}

/** @param {string} text Returns the form in which a search compares names: `É` is `é`, and so is `e` with an accent. */
export const searchable = text => text.toLowerCase().normalize('NFC');

/**
 * Returns a word that a shell reads as this text. In fish, a backslash has a meaning between single quotes too.
 * @param {string} text
 */
export function quote(text) {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(text)) return text;
  if (text.search(INVISIBLE) < 0) return `'${text.replace(/['\\]/g, "'\\$&'")}'`;
  /** @param {string} character */
  const bytes = character =>
    [...new TextEncoder().encode(character)].map(byte => `\\x${byte.toString(16).padStart(2, '0')}`).join('');
  return `$'${text.replace(/['\\!]/g, bytes).replace(INVISIBLE, bytes)}'`;
}

/**
 * Returns a command line. `start` is taken as it is, the words are quoted, and empty ones are left out.
 * @param {string} start
 * @param {(string | string[] | false | null | undefined)[]} words
 */
export const command = (start, ...words) => [start, ...words.flat().flatMap(it => (it ? quote(it) : []))].join(' ');

/** @type {(name: string, value: string | undefined) => string[]} Returns a flag, if it has a value. */
export const flag = (name, value) => {
  if (!value) return [];
  return value.startsWith('-') ? [`${name}=${value}`] : [name, value];
};

/** @type {(bucket: string, key: string) => string} */
export const uri = (bucket, key) => `s3://${bucket}/${key}`;

/**
 * Returns the command of `aws` for a call of IAM, which `kvfs` has no command for.
 * @type {(action: string, parameters: Record<string, string | undefined>) => string}
 */
export function iamCommand(action, parameters) {
  /** @param {string} name */
  const dashed = name => name.replace(/\B[A-Z]/g, '-$&').toLowerCase();
  const flags = Object.entries(parameters).map(([name, value]) => flag(`--${dashed(name)}`, value));
  return command('aws iam', dashed(action), ...flags);
}
