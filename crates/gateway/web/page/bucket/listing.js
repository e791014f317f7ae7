// Lists the objects or versions of a bucket, one page at a time.
import { send } from '../api.js';
import { text } from '../requests.js';
import { decode } from '../text.js';
import { parseXml } from '../xml.js';

/**
 * @typedef {object} Entry
 * @property {string} key
 * @property {number} size
 * @property {boolean} [isFolder] It stands for all keys that begin with its key.
 * @property {string} [changed]
 * @property {string} [author] Who has made a version.
 * @property {string} [version]
 * @property {string} [etag] With its quotes.
 * @property {string} [tags] As a query string. Absent if they were not requested, or the caller may not read them.
 * @property {boolean} [isOld]
 * @property {boolean} [isDeleted] It is a delete marker, or a folder whose files are all deleted.
 * @property {boolean} [isBinary] Its key is not UTF-8, and is still percent-encoded.
 */

/** @typedef {{ prefix: string, delimiter?: string, hasVersions?: boolean, hasTags?: boolean, hasAuthors?: boolean,
 *   signal?: AbortSignal }} Query */
/** @typedef {import('../api.js').Parameters} Parameters */

/** The header that asks who has made a version. Only the administrator and operators are told. */
export const WANTS_AUTHOR = { 'x-amz-kvfs-want-author': 'true' };

/**
 * Returns up to 1,000 entries, with the folders first, and the parameters for the next page.
 * @type {(bucket: string, query: Query, after?: Parameters) => Promise<{ entries: Entry[], next?: Parameters }>}
 */
export async function listPage(bucket, { prefix, delimiter, hasVersions, hasTags, hasAuthors, signal }, after) {
  const kind = hasVersions ? { versions: '' } : { 'list-type': 2 };
  const details = hasTags ? { metadata: 'true' } : {};
  const parameters = { ...kind, prefix, delimiter, 'encoding-type': 'url', ...details, ...after };
  // Milliseconds order the files of one second.
  const headers = { 'x-kvfs-want-exact-times': 'true', ...(hasAuthors ? WANTS_AUTHOR : {}) };
  const response = await send('GET', bucket, '', { parameters, headers, signal });
  const page = response.responseXML?.documentElement ?? parseXml(response.responseText);

  const folders = [...page.querySelectorAll('CommonPrefixes')].map(it => ({
    ...keyOf(text(it, 'Prefix')),
    size: 0,
    isFolder: true,
  }));
  const objects = [...page.querySelectorAll('Contents, Version, DeleteMarker')].map(it => ({
    ...keyOf(text(it, 'Key')),
    size: Number(text(it, 'Size')),
    changed: text(it, 'LastModified'),
    author: text(it, 'Author') || undefined,
    version: text(it, 'VersionId') || undefined,
    etag: text(it, 'ETag'),
    tags: hasTags ? (it.querySelector('UserTags')?.textContent ?? undefined) : undefined,
    isOld: text(it, 'IsLatest') === 'false',
    isDeleted: it.tagName === 'DeleteMarker',
  }));
  const next = hasVersions
    ? {
        'key-marker': decode(text(page, 'NextKeyMarker')),
        'version-id-marker': text(page, 'NextVersionIdMarker') || undefined,
      }
    : { 'continuation-token': text(page, 'NextContinuationToken') };
  return { entries: [...folders, ...objects], next: text(page, 'IsTruncated') === 'true' ? next : undefined };
}

/**
 * Yields all pages of a list.
 * @param {string} bucket
 * @param {Query} query
 */
export async function* pages(bucket, query) {
  /** @type {Parameters | undefined} */
  let after = {};
  while (after) {
    const page = await listPage(bucket, query, after);
    yield page.entries;
    after = page.next;
  }
}

/**
 * Yields the current objects of a selection, with those in its folders, in pages of up to 1,000.
 * @param {string} bucket
 * @param {Entry[]} selection
 * @param {AbortSignal} signal
 */
export async function* objectsOf(bucket, selection, signal) {
  // With its version, a delete would remove an object for good.
  const files = selection.filter(it => !it.isFolder).map(it => /** @type {Entry} */ ({ ...it, version: undefined }));
  while (files.length) yield files.splice(0, 1000);
  for (const folder of selection.filter(it => it.isFolder)) yield* pages(bucket, { prefix: exactKey(folder), signal });
}

/**
 * Returns the key for a request. Throws if it would name another object.
 * @param {Entry} entry
 */
export function exactKey({ key, isBinary }) {
  if (isBinary) throw new Error('This name is not UTF-8, so a browser cannot send it.');
  return key;
}

/** @param {string} encoded */
function keyOf(encoded) {
  const key = decode(encoded);
  return { key, isBinary: key === encoded && encoded.includes('%') };
}
