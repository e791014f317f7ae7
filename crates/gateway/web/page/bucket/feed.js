// Reads the history of a folder from the change feed. The types are those of crates/gateway/s3-wire/src/changes.rs.
import { send } from '../api.js';

/** @typedef {{ state: string, size: number, etag: string }} State The current object of a key. */

/**
 * @typedef {object} Change
 * @property {string} cursor The place after it.
 * @property {string} time
 * @property {string} kind The operation, such as `put` or `copy`.
 * @property {string} key
 * @property {string} [key_hex]
 * @property {State | null} before
 * @property {State | null} after
 * @property {boolean} is_kept
 * @property {string | null} restored
 * @property {string} [author] Only the administrator and operators get it.
 */

/**
 * @typedef {{ changes: Change[], start: string, cursor: string, end: string, more: boolean, now: string,
 *   restorable_since: string }} FeedPage
 */

/** @typedef {{ after?: string, since?: string, snapshot?: string, last?: number }} Start Empty for the present. */
/** @typedef {{ bucket: string, prefix: string }} Folder */

/** @type {(folder: Folder, start: Start, signal?: AbortSignal | null) => Promise<FeedPage>} */
export async function readPage({ bucket, prefix }, start, signal) {
  const parameters = { changes: '', history: true, prefix, ...start };
  const headers = { 'x-amz-kvfs-want-author': 'true' };
  return JSON.parse((await send('GET', bucket, '', { parameters, headers, signal })).responseText);
}

/**
 * Yields the pages up to the end that the feed has at the first request. So it also ends in a busy bucket.
 * @param {Folder} folder
 * @param {Start} start
 * @param {AbortSignal | null} [signal]
 */
export async function* readFeed(folder, start, signal) {
  let page = await readPage(folder, start, signal);
  const end = numberOf(page.end);
  yield page;
  while (page.more && numberOf(page.cursor) < end) {
    page = await readPage(folder, { after: page.cursor }, signal);
    yield page;
  }
}

/** @param {string} cursor Returns the number of changes before it. */
export const numberOf = cursor => Number(cursor.split('-')[2]);

/** @param {string} cursor Returns the place before the change with this cursor. */
export const cursorBefore = cursor => cursor.replace(/\d+$/, String(numberOf(cursor) - 1));
