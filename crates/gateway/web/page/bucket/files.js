// The tab "Files": a folder, the selection in it, and the details of one object.
import { html, nothing } from '../view.js';
import { visible } from '../names.js';
import { events, isUploadingTo } from '../queue.js';
import { attempt } from '../state.js';
import { ordering, virtualTable } from '../table.js';
import { moment, number, size } from '../text.js';
import { alert, focus, inputOf, named, quiet, when } from '../widgets.js';
import * as deleted from './deleted.js';
import { downloadZip } from './download.js';
import { listPage, objectsOf } from './listing.js';
import { askToCopy, askToMove, askToRename } from './move.js';
import * as object from './object.js';
import { addressOf, canHere, folderOf } from './place.js';
import { publicButton } from './public.js';
import { publicMark } from './public-marks.js';
import { askToDelete } from './remove.js';
import { describe, MOST_ROWS, Rows } from './rows.js';
import { askForFolder, droppedFiles, upload, uploadChosen } from './upload.js';
import { listsVersions, restoreButtons } from './version-dialogs.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('../console.js').Visit} Visit */

/** The item of the session storage that keeps "Show deleted files" on from one folder to the next. */
const SHOWS_DELETED = 'shows-deleted';

/** @type {(visit: Visit, place: Place) => Promise<import('../console.js').Page>} */
export async function open(visit, place) {
  const files = new Files(visit, place);
  await Promise.all([files.load(), files.choose(keyIn(visit)), files.deleted.load()]);
  events.addEventListener('ended', () => files.reload(), { signal: visit.signal });
  return {
    view: () => files.view(),
    move(next) {
      const isHere = next.parts[0] === place.bucket && !next.tab && files.contains(keyIn(next));
      return isHere ? files.show(keyIn(next)) : undefined;
    },
  };
}

/** @param {Visit} visit */
const keyIn = ({ parts }) => parts.slice(1).join('/');

class Files {
  /** @type {Set<string>} */
  selected = new Set();
  /** @type {Map<string, string>} The sizes of the folders that were measured. */
  sizes = new Map();
  /** The key in the address. */
  key = '';
  /** @type {(() => unknown) | undefined} */
  details;
  /** @type {Entry | undefined} The start of a range that Shift selects. */
  anchor;
  /** @type {string | undefined} */
  problem;
  isOver = false;
  /** Whether the folder is empty, but has old versions or delete markers. */
  isEmptied = false;
  order = ordering(() => this.sort());

  /**
   * @param {Visit} visit
   * @param {Place} place
   */
  constructor(visit, place) {
    this.visit = visit;
    this.place = place;
    const hasDeleted = listsVersions(place) && sessionStorage.getItem(SHOWS_DELETED) === 'true';
    const { folder, search } = history.state ?? {};
    /** @type {string | undefined} The search that this folder had when the reader left it. */
    this.earlierSearch = folder === addressOf(place.bucket, place.prefix) ? search : undefined;
    this.rows = new Rows(visit, place, { hasDeleted, contains: this.earlierSearch });
    this.deleted = deleted.create(place);
    this.table = virtualTable({
      label: 'Files',
      look: 'objects',
      head: () => this.head(),
      key: (/** @type {Entry} */ it) => `${it.isBinary} ${it.key}`,
      cells: it => this.cells(it),
      nearEnd: () => {
        if (this.rows.next && !this.isScanning()) this.rows.load(this.rows.entries.length + 1);
      },
    });
  }

  async load() {
    // A search can take long, so the page does not wait for it.
    if (this.earlierSearch) {
      this.rows.load(Infinity);
      return;
    }
    await this.rows.load(1);
    // A policy can allow the list of versions only in other folders.
    if (this.rows.problem && this.rows.filter.hasDeleted) {
      this.rows = new Rows(this.visit, this.place, {});
      await this.rows.load(1);
    }
    await this.lookForDeleted(this.rows);
  }

  /** @param {Rows} rows */
  async lookForDeleted(rows) {
    const { bucket, prefix } = this.place;
    const query = { prefix, delimiter: '/', hasVersions: true, signal: this.visit.signal };
    const mayBeEmptied = rows.entries.length === 0 && listsVersions(this.place);
    // If this list fails, the folder is only called empty.
    const page = mayBeEmptied ? await listPage(bucket, query).catch(() => undefined) : undefined;
    this.isEmptied = page?.entries.some(it => it.key !== prefix) ?? false;
  }

  /** @param {boolean} hasDeleted */
  async showDeleted(hasDeleted) {
    sessionStorage.setItem(SHOWS_DELETED, String(hasDeleted));
    this.filter({ hasDeleted });
    await this.rows.loading;
    await this.lookForDeleted(this.rows);
    this.visit.draw();
  }

  /** @param {string} key Returns whether this list can show the details of a key: it is in the folder, or was found. */
  contains(key) {
    return folderOf(key) === this.place.prefix || this.rows.entries.some(it => it.key === key && !it.isFolder);
  }

  /** Stores the search in the browser's history, so that "Back" and a reload return to its results. */
  rememberSearch() {
    const state = { folder: addressOf(this.place.bucket, this.place.prefix), search: this.rows.filter.contains };
    if (state.search || history.state?.search) history.replaceState(state, '');
  }

  /** @param {string} key */
  async choose(key) {
    this.key = key;
    const details =
      key === this.place.prefix ? undefined : await object.load(this.visit, this.place, key, () => this.reload());
    if (key === this.key) this.details = details;
  }

  /** @param {string} key Opens or closes the details, and takes the focus along. */
  async show(key) {
    const link = /** @type {HTMLElement | null} */ (document.querySelector('.objects [aria-current]'));
    this.rememberSearch();
    await this.choose(key);
    this.visit.draw();
    if (this.details) focus('.details');
    else link?.focus();
  }

  /** Reads everything again. The old rows stay until then, so the list keeps its position. */
  async reload() {
    const old = this.rows;
    const rows = new Rows(this.visit, this.place, old.filter);
    if (this.reloaded !== old) this.reloaded?.cancel();
    this.reloaded = rows;
    await Promise.all([
      rows.load(this.isScanning() ? Infinity : old.entries.length || 1).then(() => this.lookForDeleted(rows)),
      this.choose(this.key),
      this.deleted.load(),
    ]);
    if (this.reloaded !== rows || this.rows.filter !== old.filter) return;
    old.cancel();
    this.rows = rows;
    this.selected = new Set(this.selection().map(it => it.key));
    this.sizes.clear();
    this.visit.draw();
  }

  /** @param {import('./rows.js').Filter} change */
  filter(change) {
    this.rows.cancel();
    this.reloaded?.cancel();
    this.rows = new Rows(this.visit, this.place, { ...this.rows.filter, ...change });
    this.selected.clear();
    this.rememberSearch();
    this.rows.load(this.isScanning() ? Infinity : 1);
    this.visit.draw();
  }

  /** Returns whether the list needs the whole folder, because it is searched or sorted. */
  isScanning() {
    const { contains, order } = this.rows.filter;
    return Boolean(contains || order);
  }

  sort() {
    const { by, sign } = this.order;
    this.filter({ order: by === 'Name' && sign > 0 ? undefined : { by, sign }, isUncut: false });
    document.querySelector('.objects')?.scrollTo(0, 0);
  }

  selection() {
    return this.rows.entries.filter(it => this.selected.has(it.key) && isSelectable(it));
  }

  /** @type {(entry: Entry, event: MouseEvent) => void} */
  select(entry, event) {
    const { entries } = this.rows;
    const isRange = event.shiftKey && this.anchor && entries.includes(this.anchor);
    const ends = [entry, (isRange && this.anchor) || entry].map(it => entries.indexOf(it));
    for (const { key } of entries.slice(Math.min(...ends), Math.max(...ends) + 1).filter(isSelectable)) {
      this.selected[inputOf(event).checked ? 'add' : 'delete'](key);
    }
    this.anchor = entry;
    this.visit.draw();
  }

  /** @param {HTMLInputElement} box */
  async selectAll(box) {
    const isChecked = box.checked;
    const needsRest = isChecked && (this.rows.isCut() || !this.isScanning());
    if (isChecked && this.rows.isCut()) this.filter({ isUncut: true });
    const { rows } = this;
    if (needsRest) await rows.load(Infinity);
    if (rows === this.rows)
      this.selected = new Set(isChecked ? rows.entries.filter(isSelectable).map(it => it.key) : []);
    box.checked = this.selected.size > 0;
    this.visit.draw();
  }

  /** @param {Entry} folder */
  async measure(folder) {
    let bytes = 0;
    for await (const page of objectsOf(this.place.bucket, [folder], this.visit.signal)) {
      for (const entry of page) bytes += entry.size;
      this.sizes.set(folder.key, `≥ ${size(bytes)}`);
      this.visit.draw();
    }
    this.sizes.set(folder.key, size(bytes));
  }

  head() {
    const { length } = this.rows.entries;
    const chosen = this.selected.size;
    const { heading } = this.order;
    return html`${when(
      !this.rows.isRefused,
      () => html`<th class="pick"><label><span class="hidden">Select all</span>
        <input type="checkbox" aria-label="Select all" .checked=${chosen > 0} .indeterminate=${chosen > 0 && chosen < length}
          @change=${(/** @type {Event} */ event) => this.selectAll(inputOf(event))}></label></th>`,
    )}
      ${heading('Name', '')}${heading('Size', 'number short')}${heading('Changed', 'date')}`;
  }

  /** @param {Entry} entry */
  cells(entry) {
    const { key, isFolder } = entry;
    const name = key.slice(this.place.prefix.length);
    const folderSize = () =>
      this.sizes.get(key) ??
      html`<button class="link soft small" aria-label=${`Measure ${visible(name)}`}
      @click=${() => attempt(this, () => this.measure(entry))}>Measure</button>`;
    return html`${when(
      !this.rows.isRefused,
      () =>
        html`<td class="pick">${when(
          isSelectable(entry),
          () => html`<label>
        <input type="checkbox" aria-label=${`Select ${visible(name)}`} .checked=${this.selected.has(key)}
          @click=${(/** @type {MouseEvent} */ event) => this.select(entry, event)}></label>`,
        )}</td>`,
    )}
      <td><div class="entry"><a class=${`${isFolder ? 'folder' : 'file'}${entry.isDeleted ? ' gone' : ''}`} href=${entry.isBinary ? nothing : addressOf(this.place.bucket, key)}
        title=${visible(name)} aria-current=${key === this.key ? 'true' : nothing}>${named(name)}</a>
        ${when(!entry.isDeleted, () => publicMark(this.place.summary, key))}</div></td>
      <td class="number">${entry.isDeleted ? html`<span class="soft">deleted</span>` : isFolder ? folderSize() : size(entry.size)}</td>
      <td class="soft date">${entry.changed && moment(entry.changed)}</td>`;
  }

  tools() {
    const { place } = this;
    /** @param {SubmitEvent} event */
    const search = event => {
      event.preventDefault();
      this.filter({ begins: '', contains: inputOf(event).querySelector('input')?.value.trim() });
    };
    /** @param {Event} event */
    const add = event => attempt(this, () => uploadChosen(place, inputOf(event)));
    return html`<div class="tools">
      ${when(
        !this.rows.isRefused,
        () => html`<form role="search" @submit=${search}>
        <input type="search" name="find" aria-label="Find a name, or tag:NAME=VALUE" placeholder="Name or tag:name=value" autocomplete="off"
          value=${this.earlierSearch ?? ''} @input=${(/** @type {Event} */ event) => this.filter({ begins: inputOf(event).value, contains: '' })}>
        <button>Search</button></form>`,
      )}
      ${when(
        canHere(place, 'write'),
        () => html`<button @click=${() => askForFolder(place)}>New folder</button>
        <label class="button">Upload a folder<input type="file" name="folder" webkitdirectory class="hidden" @change=${add}></label>
        <label class="button main">Upload<input type="file" name="files" multiple class="hidden" @change=${add}></label>`,
      )}
    </div>`;
  }

  /** Returns the line above the list: what it contains, or the actions for the selection. */
  strip() {
    const { place, rows } = this;
    /** @type {(text: string, run: (place: Place, selection: Entry[]) => unknown) => unknown} */
    const action = (text, run) =>
      quiet(text, () => attempt(this, () => run(place, this.selection())), `${text} the selection`);
    if (this.selected.size) {
      const [only] = this.selected.size === 1 ? this.selection() : [];
      const canMove = canHere(place, 'read') && canHere(place, 'delete');
      return html`<strong role="status">${number(this.selected.size)} selected</strong>
        ${when(canHere(place, 'read'), () => action('Download', (_, all) => downloadZip(place, this.isWhole() ? [] : all)))}
        ${when(canHere(place, 'read'), () => action('Copy', askToCopy))}
        ${when(canMove && only, () => action('Rename', askToRename))}
        ${when(canMove, () => action('Move', askToMove))}
        ${when(only?.isFolder, () => publicButton(place, only.key))}
        ${when(canHere(place, 'delete'), () => action('Delete', askToDelete))}
        ${when((rows.next && this.selected.size > 1) || rows.isCut(), () => html`<span class="soft">${describe(rows)}</span>`)}`;
    }
    const canContinue = rows.next && rows.entries.length < MOST_ROWS;
    const hasVersions = listsVersions(place) && !rows.isRefused;
    return html`<span class="soft" role="status">${describe(rows)}</span>
      ${when(canContinue && (rows.seen || this.isScanning()), () =>
        rows.loading
          ? quiet('Stop', () => rows.cancel())
          : quiet(this.isScanning() ? 'Continue' : 'Load all', () => attempt(this, () => rows.load(Infinity))),
      )}
      ${quiet('Refresh', () => attempt(this, () => this.reload()))}
      ${when(
        hasVersions,
        () => html`${restoreButtons(place)}<label class="end"><input type="checkbox" name="deleted" .checked=${Boolean(rows.filter.hasDeleted)}
        @change=${(/** @type {Event} */ event) => this.showDeleted(inputOf(event).checked)}>Show deleted files</label>`,
      )}`;
  }

  /** Returns whether the folder has several items, and all are selected. A single item gives the download its name. */
  isWhole() {
    const { next, entries, filter } = this.rows;
    const isComplete = !next && !filter.begins && !filter.contains && !this.rows.isCut();
    return isComplete && entries.length > 1 && this.selected.size === entries.length;
  }

  /** @param {DragEvent} event */
  drag(event) {
    if (!event.dataTransfer?.types.includes('Files') || !canHere(this.place, 'write')) return;
    event.preventDefault();
    const { type, dataTransfer } = event;
    if (type === 'drop') attempt(this, async () => upload(this.place, await droppedFiles(dataTransfer)));
    if (this.isOver === (type === 'dragover')) return;
    this.isOver = !this.isOver;
    this.visit.draw();
  }

  view() {
    const { rows, details } = this;
    const drag = this.drag.bind(this);
    // While a folder is being sorted, later entries can displace selected ones.
    if (rows.isCut()) this.selected = new Set(this.selection().map(it => it.key));
    // The headings stay while a new order loads, because one of them has the focus.
    const hasTable = rows.entries.length > 0 || rows.loading;
    const isEmpty = !rows.next && !rows.isRefused && !rows.filter.begins && !rows.filter.contains;
    return html`${alert(this.problem ?? rows.problem)}<div class=${details ? 'files has-details' : 'files'}>
      <section class=${this.isOver ? 'over' : ''} aria-label="Folder" @dragover=${drag} @dragleave=${drag} @drop=${drag}>
        ${this.tools()}<div class="strip small">${this.strip()}</div>
        ${hasTable ? this.table(rows.entries) : when(isEmpty, () => blank(this.place, this.isEmptied))}
        ${this.deleted.view()}
      </section>${details?.()}</div>`;
  }
}

/** @type {(place: Place, isEmptied: boolean) => unknown} */
function blank(place, isEmptied) {
  if (isUploadingTo(`${place.bucket}/${place.prefix}`)) {
    return html`<div class="blank"><h2>Uploading…</h2><p>The files appear here when the upload has ended.</p></div>`;
  }
  return html`<div class="blank"><h2>${isEmptied ? 'The files of this folder are deleted' : 'This folder is empty'}</h2>
    ${when(isEmptied, () => html`<p>The bucket keeps old versions. “Show deleted files” lists what was here.</p>`)}
    ${when(canHere(place, 'write'), () => html`<p>Drop files or folders here to upload them.</p>`)}</div>`;
}

/** @param {Entry} entry */
const isSelectable = entry => !entry.isDeleted && !entry.isBinary;
