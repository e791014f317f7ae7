// The rows of the tab "Files": the entries of a folder, or the results of a search in it.
import { failure } from '../api.js';
import { searchable } from '../names.js';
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
 * @property {boolean} [isUncut] A sorted list keeps all its entries, so that all can be selected.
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
  /** @type {string[]} The prefixes that remain to be listed. The first one is being read. */
  #prefixes;
  #current = new CurrentFolders();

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
    this.needle = searchable(filter.contains ?? '');
    // S3 compares the bytes of a prefix, so each Unicode form of the typed beginning needs a list of its own.
    const { begins = '' } = filter;
    const forms = new Set([begins.normalize('NFD'), begins, begins.normalize('NFC')]);
    this.#prefixes = [...forms].map(it => place.prefix + it);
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
    const { contains, hasDeleted } = this.filter;
    const signal = AbortSignal.any([this.visit.signal, this.#stop.signal]);
    this.problem = '';
    let beginsPrefix = false;
    while (this.next && (beginsPrefix || this.entries.length < this.#wanted)) {
      const query = { prefix: this.#prefixes[0], delimiter: contains ? undefined : '/', signal };
      const details = { hasVersions: hasDeleted, hasTags: Boolean(this.tag) };
      const { entries, next } = await listPage(bucket, { ...query, ...details }, this.next);
      if (hasDeleted && !contains) await this.#current.markDeleted(bucket, query, entries);
      for (const entry of entries) {
        // The marker of this folder has no name in it.
        const name = entry.key.slice(prefix.length);
        if (!name || entry.isOld || !this.#matches(entry, name)) continue;
        this.entries.push({ ...entry, isFolder: name.endsWith('/') });
        this.matched += 1;
      }
      this.#sort();
      this.seen += entries.length;
      this.next = next;
      beginsPrefix = !next && this.#prefixes.length > 1;
      if (beginsPrefix) {
        this.#prefixes.shift();
        this.#current = new CurrentFolders();
        this.next = {};
      }
      this.visit.draw();
    }
  }

  /**
   * Returns whether the search selects an entry, and counts the entry if its tags are hidden.
   * @param {Entry} entry
   * @param {string} name
   */
  #matches(entry, name) {
    if (!this.tag) return !this.needle || searchable(name).includes(this.needle);
    // A folder's marker can have the tag. But deleting or moving that row would also affect files without the tag.
    if (name.endsWith('/')) return false;
    if (entry.tags === undefined && !entry.isDeleted) this.hidden += 1;
    // The name of a tag can contain `=` too, so compare the whole text.
    return [...new URLSearchParams(entry.tags)].some(it => it.join('=') === this.tag);
  }

  /** Keeps the first folders and the first files in the order. The sort is stable, so equal values stay ordered by key. */
  #sort() {
    const { order, isUncut } = this.filter;
    if (!order) return;
    const value = COLUMNS[order.by];
    this.entries.sort((a, b) => order.sign * (Number(value(a) > value(b)) - Number(value(a) < value(b))));
    this.entries = [true, false].flatMap(isFolder =>
      this.entries.filter(it => it.isFolder === isFolder).slice(0, isUncut ? undefined : MOST_SORTED),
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

/** The folders that have current files. A list of versions does not say which of its folders these are. */
class CurrentFolders {
  /** @type {Set<string>} */
  keys = new Set();
  /** @type {import('../api.js').Parameters | undefined} */
  next = {};
  /** How many more entries were read from the current objects than from the versions. */
  lead = 0;

  /**
   * Marks the deleted folders in the next page of versions. The current entries are a part of the versions, in the same
   * order, so the same number of them reaches at least as far.
   * @type {(bucket: string, query: import('./listing.js').Query, versions: Entry[]) => Promise<void>}
   */
  async markDeleted(bucket, query, versions) {
    const folders = versions.filter(it => it.isFolder);
    while (folders.length && this.next && this.lead < versions.length) {
      const { entries, next } = await listPage(bucket, query, this.next);
      for (const { key, isFolder } of entries) if (isFolder) this.keys.add(key);
      this.lead += entries.length;
      this.next = next;
    }
    this.lead -= versions.length;
    for (const folder of folders) folder.isDeleted = !this.keys.has(folder.key);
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
  if (!rows.tag && /^tag:/i.test(filter.begins || filter.contains || '')) {
    sentences.push('To find a tag, write tag:NAME=VALUE and choose “Search”');
  } else if (filter.begins) {
    sentences.push('“Search” looks inside names and subfolders');
  }
  return sentences.length > 1 ? `${sentences.join('. ')}.` : sentences[0];
}

/** Returns the tag in a search such as `tag:state=draft`. Without `tag:`, it is a name, which can also contain `=`. */
function tagIn(search = '') {
  return /^tag: *([^=]+=.*)$/i.exec(search)?.[1];
}
