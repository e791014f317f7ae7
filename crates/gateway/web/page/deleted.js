// The objects of a folder that were deleted recently, if its bucket has a history.
import { html, nothing } from './view.js';
import { folder, list, nameOf } from './folder.js';
import { path, s3 } from './requests.js';
import { attempt } from './state.js';
import { count, moment, number, size } from './text.js';

/**
 * @typedef {object} Change
 * @property {string} cursor
 * @property {string} time
 * @property {string} key
 * @property {{ size: number } | null} before
 * @property {object | null} after
 * @property {boolean} is_kept
 */

/** Changes in a page of the feed, and keys in a request to restore. */
const PAGE = 1000;

/** The most changes that the page reads, and the most rows that it shows. */
const MOST_READ = 100_000;
const MOST_SHOWN = 50;

/**
 * The deletes among the last `depth` changes of the bucket, newest first. `undefined` without a history.
 * @type {{ changes: Change[], depth: number, isAll: boolean } | undefined}
 */
let shown;

/** Reads the last changes. If that fails, the rest of the page still works. */
export async function load(depth = PAGE) {
  const { bucket, prefix } = folder;
  const found = await read(bucket, prefix, depth).catch(() => undefined);
  if (bucket === folder.bucket && prefix === folder.prefix) shown = found;
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {number} depth
 */
async function read(bucket, prefix, depth) {
  /** @param {object} start */
  const get = async start => JSON.parse(
    (await send('GET', bucket, { changes: '', history: true, prefix, ...start })).responseText);
  /** @param {string} cursor */
  const place = cursor => Number(cursor.split('-')[2]);

  /** @type {Map<string, Change>} */
  const deleted = new Map();
  let page = await get({ last: depth });
  const isAll = place(page.end) - place(page.start) < depth;
  for (;;) {
    for (const change of /** @type {Change[]} */ (page.changes)) {
      if (change.before || change.after) deleted.delete(change.key);
      if (change.before && !change.after && change.is_kept) deleted.set(change.key, change);
    }
    if (!page.more) return { changes: [...deleted.values()].reverse(), depth, isAll };
    page = await get({ after: page.cursor });
  }
}

/**
 * @param {string} method
 * @param {string} bucket
 * @param {object} parameters
 * @param {string} [body]
 * @returns {Promise<XMLHttpRequest>}
 */
const send = (method, bucket, parameters, body) => s3(method, path(bucket), /** @type {object} */ ({ parameters, body }));

/** @param {Change[]} changes */
async function restore(changes) {
  const { bucket, prefix } = folder;
  const problems = [];
  for (let at = 0; at < changes.length; at += PAGE) {
    const keys = changes.slice(at, at + PAGE);
    const body = JSON.stringify({ changes: keys.map(({ cursor }) => ({ first: cursor, last: cursor })) });
    const { errors } = JSON.parse((await send('POST', bucket, { revert: '', prefix }, body)).responseText);
    problems.push(...keys.flatMap(({ key }, nth) => (errors[nth] ? [`${key}: ${errors[nth].message}`] : [])));
  }
  await Promise.all([list(undefined), load(shown?.depth)]);
  if (problems.length > 0) throw new Error(`${count(problems.length, 'file')} could not be restored. ${problems[0]}`);
}

/** @param {Change} change */
const row = change => html`<tr>
  <td>${nameOf(change.key)}</td>
  <td class="number">${size(change.before?.size)}</td>
  <td class="soft wide">${moment(change.time)}</td>
  <td><button class="quiet" aria-label=${`Restore ${nameOf(change.key)}`}
    @click=${() => attempt(folder, () => restore([change]))}>Restore</button></td>
</tr>`;

export function view() {
  if (!shown) return nothing;
  const { changes, depth, isAll } = shown;
  const table = html`<table class="deleted" aria-label="Deleted recently">
    <tbody>${changes.slice(0, MOST_SHOWN).map(row)}</tbody></table>`;
  const all = html`<button @click=${() => attempt(folder, () => restore(changes))}>
    Restore all ${number(changes.length)}</button>`;
  const further = html`<button class="link" @click=${() => attempt(folder, () => load(10 * depth))}>
    Look further back</button>`;
  const within = isAll ? 'the history' : `the last ${number(depth)} changes`;
  return html`<h3>Deleted recently</h3>
    ${changes.length > 0 ? table : nothing}
    ${changes.length > 1 ? html`<p>${all}</p>` : nothing}
    <p class="soft small">${count(changes.length, 'deleted file')} in ${within} of this bucket.
      ${isAll || depth >= MOST_READ ? nothing : further}</p>`;
}
