// The rows of the tab "Files": the entries of a folder, or the results of a search in it.
import { failure } from '../api.js';
import { count, number } from '../text.js';
import { listPage } from './listing.js';
import { folderOf } from './place.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {{ by: string, sign: number }} Order */

/**
 * @typedef {object} Filter
 * @property {string} [begins]
 * @property {string} [contains] The text of a search: a part of a name, or `tag:NAME=VALUE`.
 * @property {boolean} [hasDeleted]
 * @property {Order} [order] Absent for the order of S3. Any other order needs the whole folder.
 */

/** The most rows. Browsers limit the height of an element, some to 17 million px. */
export const MOST_ROWS = 200_000;

/** The maximum number of files in a sorted list, and also of its folders. */
const MOST_SORTED = 1000;

/** @type {Record<string, (entry: Entry) => string | number>} The values by which the columns sort. */
const COLUMNS = { Name: it => it.key, Size: it => it.size, Changed: it => it.changed ?? '' };

export class Rows {
  /** @type {Entry[]} */
  entries = [];
  /** @type {import('../api.js').Parameters | undefined} Absent after the last page. */
  next = {};
  /** The number of names that were read. */
  seen = 0;
  /** The number of names that have passed the filter. A sorted list keeps only the first of them. */
  matched = 0;
  /** The number of files that a search by tag had to skip, because the caller may not read their tags. */
  hidden = 0;
  /** Whether the caller may not list this folder. The entries are then the folders that it may use. */
  isRefused = false;
  problem = '';
  /** @type {Promise<void> | undefined} */
  loading;
  #stop = new AbortController();
  #wanted = 0;

  /**
   * @param {import('../console.js').Visit} visit
   * @param {import('./place.js').Place} place
   * @param {Filter} filter
   */
  constructor(visit, place, filter) {
    this.visit = visit;
    this.place = place;
    this.filter = filter;
    this.tag = tagIn(filter.contains);
  }

  /** @param {number} wanted Loads pages until there are so many entries. */
  load(wanted) {
    this.#wanted = Math.min(Math.max(wanted, this.loading ? this.#wanted : 0), MOST_ROWS);
    this.loading ??= this.#fetch()
      .catch(error => this.#note(failure(error)))
      .then(() => {
        this.loading = undefined;
        this.visit.draw();
      });
    return this.loading;
  }

  /** Returns whether a sorted list has dropped entries. */
  isCut() {
    return this.matched > this.entries.length;
  }

  /** Stops loading. The entries stay, and `load` can continue. */
  cancel() {
    this.#stop.abort();
    this.#stop = new AbortController();
  }

  async #fetch() {
    const { bucket, prefix } = this.place;
    const { begins = '', contains = '', hasDeleted } = this.filter;
    const signal = AbortSignal.any([this.visit.signal, this.#stop.signal]);
    const delimiter = contains ? undefined : '/';
    const query = { prefix: prefix + begins, delimiter, hasVersions: hasDeleted, hasTags: Boolean(this.tag), signal };
    this.problem = '';
    while (this.next && this.entries.length < this.#wanted) {
      const { entries, next } = await listPage(bucket, query, this.next);
      for (const entry of entries) {
        // The marker of this folder has no name in it.
        const name = entry.key.slice(prefix.length).toLowerCase();
        if (!name || entry.isOld || !this.#matches(entry, name)) continue;
        this.entries.push({ ...entry, isFolder: name.endsWith('/') });
        this.matched += 1;
      }
      this.#sort();
      this.seen += entries.length;
      this.next = next;
      this.visit.draw();
    }
  }

  /**
   * Returns whether the search selects an entry, and counts the entry if its tags are hidden.
   * @param {Entry} entry
   * @param {string} name In lowercase.
   */
  #matches(entry, name) {
    if (!this.tag) return name.includes(this.filter.contains?.toLowerCase() ?? '');
    // A folder's marker can have the tag. But deleting or moving that row would also affect files without the tag.
    if (name.endsWith('/')) return false;
    if (entry.tags === undefined && !entry.isDeleted) this.hidden += 1;
    // The name of a tag can contain `=` too, so compare the whole text.
    return [...new URLSearchParams(entry.tags)].some(it => it.join('=') === this.tag);
  }

  /** Keeps the first folders and the first files in the order. The sort is stable, so equal values stay ordered by key. */
  #sort() {
    const { order } = this.filter;
    if (!order) return;
    const value = COLUMNS[order.by];
    this.entries.sort((a, b) => order.sign * (Number(value(a) > value(b)) - Number(value(a) < value(b))));
    this.entries = [true, false].flatMap(isFolder =>
      this.entries.filter(it => it.isFolder === isFolder).slice(0, MOST_SORTED),
    );
  }

  /** @param {import('../api.js').Failure} error */
  #note(error) {
    if (error.isCancelled) return;
    if (error.status !== 403 || this.filter.begins || this.filter.contains || this.filter.hasDeleted) {
      this.problem = error.message;
      return;
    }
    const { prefix, summary } = this.place;
    const folders = new Set(summary.own.folders.map(it => folderOf(it.prefix)));
    this.entries = [...folders]
      .filter(it => it !== prefix && it.startsWith(prefix))
      .map(key => ({ key, size: 0, isFolder: true }));
    this.matched = this.entries.length;
    this.#sort();
    this.next = undefined;
    this.isRefused = true;
  }
}

/** @param {Rows} rows Returns the sentences that say what the list contains, and how much of the folder was read. */
export function describe(rows) {
  const { entries, next, seen, matched, hidden, filter } = rows;
  if (rows.isRefused)
    return entries.length ? 'You have permissions for these folders.' : 'You may not list this folder.';
  if (next && !seen && rows.problem) return '';
  if (next && !seen) return rows.loading ? 'Loading…' : 'Stopped before any name was read';

  const sentences = [];
  if (filter.contains) {
    sentences.push(
      `${count(matched, 'match', 'matches')} in ${next ? 'the first ' : ''}${count(seen, 'name')}, with subfolders`,
    );
  } else if (filter.order && next) {
    sentences.push(`Sorted only the first ${count(seen, 'name')} of this folder`);
  } else {
    sentences.push(
      `${next ? 'The first ' : ''}${count(matched, 'item')}${filter.begins ? ' with this beginning' : ''}`,
    );
  }
  if (rows.isCut()) sentences.push(`The list shows the first ${number(entries.length)} in this order`);
  if (hidden) sentences.push(`More may match, because you may not read the tags of ${count(hidden, 'file')}`);
  if (!rows.tag && (filter.begins || filter.contains)?.startsWith('tag:')) {
    sentences.push('To find a tag, write tag:NAME=VALUE and choose “Search”');
  } else if (filter.begins) {
    sentences.push('“Search” looks inside names and subfolders');
  }
  return sentences.length > 1 ? `${sentences.join('. ')}.` : sentences[0];
}

/** Returns the tag in a search such as `tag:state=draft`. Without `tag:`, it is a name, which can also contain `=`. */
function tagIn(search = '') {
  return /^tag: *([^=]+=.*)$/.exec(search)?.[1];
}
