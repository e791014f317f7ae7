// The dialogs that rename, move and copy. As in a file manager, an item keeps its name when it goes into a folder.
import { html } from '../view.js';
import { failure, send } from '../api.js';
import { ask, field, redraw } from '../dialog.js';
import { checkName, command, uri, visible } from '../names.js';
import { enqueue } from '../queue.js';
import { count } from '../text.js';
import { inputOf, named, when } from '../widgets.js';
import { listPage } from './listing.js';
import { addressOf, folderOf } from './place.js';
import { isCopied, transferAll } from './transfer.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./transfer.js').Mode} Mode */
/** @typedef {import('./transfer.js').Name} Name */
/** @typedef {{ to?: string, name?: string }} Fields The destination folder with its bucket, and the name of the only item. */

/** The longest key of S3, in bytes. */
const MOST_KEY_BYTES = 1024;

const MOVE = { verb: 'Move', done: 'Moved', tool: 'kvfs mv', deletes: true };
const RENAME = { ...MOVE, verb: 'Rename', done: 'Renamed' };
const COPY = { verb: 'Copy', done: 'Copied', tool: 'kvfs cp', deletes: false };

/** @type {(place: Place, selection: Entry[]) => void} */
export const askToMove = (place, selection) => new Transfer(place, selection, MOVE).ask();

/** @type {(place: Place, selection: Entry[]) => void} */
export const askToRename = (place, selection) => new Transfer(place, selection, RENAME).ask();

/** @type {(place: Place, selection: Entry[]) => void} */
export const askToCopy = (place, selection) => new Transfer(place, selection, COPY).ask();

class Transfer {
  /** @type {Fields} What the fields of the dialog contain. */
  fields = {};

  /**
   * @param {Place} place
   * @param {Entry[]} selection
   * @param {Mode} mode
   */
  constructor(place, selection, mode) {
    this.place = place;
    this.selection = selection;
    this.mode = mode;
    this.only = selection.length === 1 ? selection[0] : undefined;
    // The results of a search can be in several folders. They keep their paths below the one that contains them all.
    this.parent = parentOf(selection[0].key);
    while (!selection.every(it => parentOf(it.key).startsWith(this.parent))) this.parent = parentOf(this.parent);
    this.name = this.only?.key.slice(this.parent.length).replace(/\/$/, '');
    this.title = `${mode.verb} ${this.only ? visible(this.only.key.slice(this.parent.length)) : count(selection.length, 'item')}`;
  }

  /** @returns {Name} The folder that the items go into. */
  destination() {
    const { to = `${this.place.bucket}/${this.parent}` } = this.fields;
    const [bucket, ...parts] = to.replace(/^s3:\/\//, '').split('/');
    const path = parts.join('/');
    return { bucket, key: path && !path.endsWith('/') ? `${path}/` : path };
  }

  /** @type {(key: string) => Name} Returns the new name of a selected item, or of an object in it. */
  target(key) {
    const { bucket, key: folder } = this.destination();
    const path = key.slice(this.parent.length);
    const { name = this.name } = this.fields;
    return { bucket, key: folder + (this.only ? name + path.slice(this.name?.length) : path) };
  }

  /** Returns the new path of the only item, or the folder that all items go into. */
  where() {
    const { bucket, key } = this.only ? this.target(this.only.key) : this.destination();
    return `${bucket}/${key}`;
  }

  commands() {
    return this.selection.map(({ key, isFolder }) => {
      const to = this.target(key);
      const places = [uri(this.place.bucket, key), uri(to.bucket, to.key)];
      return command(`${this.mode.tool} --no-clobber`, isFolder && '-r', places);
    });
  }

  ask() {
    const { mode, place, parent, name } = this;
    /** @param {Event} event */
    const edit = event => {
      this.fields = { ...this.fields, [inputOf(event).name]: inputOf(event).value };
      redraw();
    };
    const outcome = () => html`${this.only ? 'The new path is' : 'The items go into'} ${named(this.where())}.`;
    ask({
      title: this.title,
      body: () => html`<div @input=${edit}>
        ${when(mode !== RENAME, () => field('to', 'Destination folder, with its bucket', { value: `${place.bucket}/${parent}` }))}
        ${when(this.only && mode !== MOVE, () => field('name', 'New name', { value: name }))}</div>
        <p class="soft small">${when(Object.keys(this.fields).length, outcome)} No file is replaced.
          Old versions ${mode.deletes ? 'keep their path' : 'are not copied'}.</p>`,
      action: mode.verb,
      command: () => this.commands(),
      run: async () => {
        await this.check();
        if (await this.merges()) this.askToMerge();
        else this.start();
      },
    });
  }

  /** Throws if it is already clear that the transfer would fail, or would create a name by mistake. */
  async check() {
    const { place, only } = this;
    const destination = this.destination();
    const { bucket } = destination;
    if (bucket !== place.bucket && (!/^\w[\w.-]{2,}$/.test(bucket) || (await isMissing({ bucket, key: '' }))))
      throw new Error(`There is no bucket “${visible(bucket)}”. Begin with a bucket, as in ${place.bucket}/archive/.`);

    // Only new names are checked, because an existing folder can have any name.
    const isBelow = bucket === place.bucket && destination.key.startsWith(this.parent);
    const added = destination.key.slice(isBelow ? this.parent.length : 0);
    if (added && !(await hasFolder(destination))) added.slice(0, -1).split('/').forEach(checkName);
    if (this.fields.name !== undefined && this.fields.name !== this.name) checkName(this.fields.name);

    for (const { key, isFolder } of this.selection) {
      const to = this.target(key);
      if (new Blob([to.key]).size > MOST_KEY_BYTES) throw new Error('A path can have at most 1,024 bytes.');
      if (bucket !== place.bucket) continue;
      if (to.key === key) throw new Error('This is the current path. Enter another one.');
      if (isFolder && to.key.startsWith(key)) throw new Error('A folder cannot go into itself.');
    }

    if (!only || only.isFolder) return;
    const to = this.target(only.key);
    if (await hasFolder({ bucket, key: `${to.key}/` })) throw new Error('A folder with this name already exists.');
    if (!(await hasFile(to))) return;
    if (!this.mode.deletes || !(await isCopied({ bucket: place.bucket, key: only.key }, to)))
      throw new Error('A file with this name already exists.');
  }

  /** Returns whether the only folder would be merged with an existing one. */
  async merges() {
    return Boolean(this.only?.isFolder && (await hasFolder(this.target(this.only.key))));
  }

  askToMerge() {
    ask({
      title: 'Merge the folders?',
      body: html`<p>The folder ${named(this.where())} already exists. The files are added to it, and none is replaced.</p>`,
      action: 'Merge',
      command: this.commands(),
      run: () => this.start(),
    });
  }

  start() {
    const { bucket, prefix } = this.place;
    const goal = { target: this.target.bind(this), where: this.where() };
    enqueue(this.title, job => transferAll(job, bucket, this.selection, goal, this.mode));
    location.assign(addressOf(bucket, prefix));
  }
}

/** @param {string} key Returns the folder that contains a file or a folder. */
const parentOf = key => folderOf(key.replace(/\/$/, ''));

// A user may be allowed to write where it cannot read. So these checks return `false` after any other error, and the
// transfer itself reports what is wrong.

/** @param {Name} name */
const isMissing = ({ bucket, key }) =>
  send('HEAD', bucket, key).then(
    () => false,
    error => failure(error).status === 404,
  );

/** @param {Name} name */
const hasFile = ({ bucket, key }) => send('HEAD', bucket, key).then(Boolean, () => false);

/** @param {Name} folder */
const hasFolder = ({ bucket, key }) =>
  listPage(bucket, { prefix: key }, { 'max-keys': 1 }).then(
    page => page.entries.length > 0,
    () => false,
  );
