// A folder of a bucket with the server's summary of it. The pages only show what the summary says.
import { html } from '../view.js';
import { get } from '../api.js';
import { publicBadge } from './public-marks.js';

/** @typedef {{ bucket: string, prefix: string, summary: Admin.BucketSummary }} Place */

/** @type {(bucket: string, prefix: string, signal?: AbortSignal) => Promise<Place>} */
export const placeOf = async (bucket, prefix, signal) => ({
  bucket,
  prefix,
  summary: await get('bucket/summary', { bucket, prefix }, signal),
});

/** @param {string} bucket Returns the address of a folder or object in the console. */
export const addressOf = (bucket, key = '', tab = '') =>
  `#/buckets/${[bucket, ...key.split('/')].map(encodeURIComponent).join('/')}${tab && `?${tab}`}`;

/** @param {string} key */
export const folderOf = key => key.slice(0, key.lastIndexOf('/') + 1);

/** @type {(place: Place, action: string) => boolean} Returns whether the caller may take an action such as `PutObject`. */
export const can = ({ summary }, action) =>
  summary.actions.some(it => it.toLowerCase() === `s3:${action.toLowerCase()}`);

/**
 * Returns whether the caller has a right in this folder itself, and not only in one below it.
 * @type {(place: Place, right: 'read' | 'write' | 'delete') => boolean}
 */
export function canHere(place, right) {
  const { rights, folders } = place.summary.own;
  const granted = folders.filter(it => it.rights[right] !== 'none');
  const isHere =
    rights[right] === 'all' || granted.length === 0 || granted.some(it => place.prefix.startsWith(folderOf(it.prefix)));
  return isHere && can(place, { read: 'GetObject', write: 'PutObject', delete: 'DeleteObject' }[right]);
}

/** @param {Admin.BucketBrief} bucket */
export function badges(bucket, prefix = '') {
  const all = {
    versioned: bucket.versioning === 'enabled',
    history: bucket.has_history,
    encrypted: bucket.is_encrypted,
    locked: bucket.is_locked,
    website: bucket.is_website,
  };
  const names = Object.entries(all).flatMap(([name, isOn]) => (isOn ? [name] : []));
  return [publicBadge(bucket, prefix), names.map(name => html`<span class="badge">${name}</span> `)];
}
