// The objects of a folder that were deleted recently, if its bucket has a history.
import { html } from '../view.js';
import { visible } from '../names.js';
import { attempt } from '../state.js';
import { number, size } from '../text.js';
import { alert, exactly, named, quiet, when } from '../widgets.js';
import { cursorBefore, readFeed } from './feed.js';
import { markMoves, pointsOf } from './moments.js';
import { addressOf, can, canHere } from './place.js';
import { enqueueRestore } from './restore.js';

/** @typedef {import('./feed.js').Change} Change */

/** The changes of the bucket that are read, and the most rows. */
const DEPTH = 1000;
const MOST_SHOWN = 20;

/** @param {import('./place.js').Place} place */
export function create(place) {
  /** @type {Change[]} Oldest first. */
  let deletes = [];
  /** @type {{ problem?: string }} */
  const progress = {};

  async function load() {
    if (!place.summary.has_history || !can(place, 'ListBucketVersions') || !canHere(place, 'write')) return;
    // The files are shown even if this fails. The tab "History" shows the error.
    const changes = await read(widestFolder(place))
      .catch(() => read(place.prefix))
      .catch(() => []);
    const points = pointsOf(changes);
    markMoves(points);
    const moves = new Set(points.filter(it => it.isMove).map(it => it.cursor));
    const found = new Map();
    for (const change of changes.filter(it => it.key.startsWith(place.prefix))) {
      if (change.before || change.after) found.delete(change.key);
      if (change.before && !change.after && change.is_kept && !moves.has(change.cursor)) found.set(change.key, change);
    }
    deletes = [...found.values()];
  }

  /** @param {string} prefix */
  async function read(prefix) {
    const changes = [];
    for await (const page of readFeed({ bucket: place.bucket, prefix }, { last: DEPTH })) changes.push(...page.changes);
    return changes;
  }

  /** @param {Change[]} changes */
  function restore(changes) {
    const start = { after: cursorBefore(changes[0].cursor) };
    attempt(progress, () =>
      enqueueRestore('Restore deleted files', place, {
        goal: { from: 'history', start, until: changes.at(-1)?.cursor, only_deletes: true },
        keys: changes.map(it => it.key),
      }),
    );
  }
  /** @param {Change} change */
  function row(change) {
    const name = change.key.slice(place.prefix.length) || './';
    return html`<tr><td>${named(name)}</td><td class="number">${size(change.before?.size)}</td>
      <td class="soft wide">${exactly(change.time)}</td>
      <td class="actions">${quiet('Restore', () => restore([change]), `Restore ${visible(name)}`)}</td></tr>`;
  }
  const view = () =>
    when(
      deletes.length,
      () => html`<details class="deleted"><summary>Deleted recently</summary>
    ${alert(progress.problem)}
    <table class="list names-first"><tbody>${deletes.slice(-MOST_SHOWN).reverse().map(row)}</tbody></table>
    <p class="small">${when(deletes.length > 1, () => quiet(`Restore all ${number(deletes.length)}`, () => restore(deletes)))}
      These are from the last ${number(DEPTH)} changes of the bucket.
      <a href=${addressOf(place.bucket, place.prefix, 'history')}>The history</a> goes further back.</p></details>`,
    );
  return { load, view };
}

/** @param {import('./place.js').Place} place Returns the folder in which the caller can see where files have moved. */
function widestFolder({ prefix, summary: { own } }) {
  if (own.rights.read === 'all') return '';
  const granted = own.folders.filter(it => it.rights.read !== 'none' && prefix.startsWith(it.prefix));
  return granted.reduce((widest, it) => (it.prefix.length < widest.length ? it.prefix : widest), prefix);
}
