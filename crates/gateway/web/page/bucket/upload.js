// Uploads files and folders. A file replaces another one only after a question.
import { html } from '../view.js';
import { failure, send } from '../api.js';
import { ask, field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { checkName, command, uri } from '../names.js';
import { forget, PART, sendParts } from '../parts.js';
import { dismiss, enqueue } from '../queue.js';
import { path } from '../requests.js';
import { count, number, size } from '../text.js';
import { named } from '../widgets.js';
import { readFeed, readPage } from './feed.js';
import { addressOf, placeOf } from './place.js';
import { offerUndo } from './restore.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('../queue.js').Job} Job */
/** @typedef {{ key: string, file: File }} Upload Its key is relative to the folder. */

const MOST_FILES = 100_000;
const TOO_MANY = `An upload has at most ${number(MOST_FILES)} files. Use \`kvfs sync\` for more.`;

/** Above this size, the page looks for an existing object before it sends any bytes. */
const LOOK_FIRST = 2 ** 16;

/** The maximum number of names in the question before files are replaced. */
const MOST_NAMED = 10;

/** @type {(place: Place, input: HTMLInputElement) => void} Uploads what was chosen in the browser's dialog. */
export function uploadChosen(place, input) {
  const files = [...(input.files ?? [])].map(file => ({ key: file.webkitRelativePath || file.name, file }));
  // Otherwise, the same file could not be chosen again.
  input.value = '';
  // That dialog tells a page only about files, so the page cannot even know whether there were empty folders.
  const note = input.webkitdirectory ? ' Browsers leave out empty folders, unless you drag the folder here.' : '';
  upload(place, files, { note });
}

/**
 * Returns the files of a drop, with those in its folders. An empty folder becomes a folder marker.
 * @param {DataTransfer} dropped
 */
export async function droppedFiles(dropped) {
  /** @type {Upload[]} */
  const files = [];
  /** @type {FileSystemEntry[]} */
  const pending = [];
  // The items are gone after the first `await`.
  for (const item of dropped.items) {
    const entry = item.webkitGetAsEntry();
    const file = item.getAsFile();
    if (entry?.isDirectory) pending.push(entry);
    else if (file) files.push({ key: file.name, file });
  }

  for (let entry = pending.pop(); entry; entry = pending.pop()) {
    const key = entry.fullPath.slice(1);
    if (entry.isFile) {
      const source = /** @type {FileSystemFileEntry} */ (entry);
      files.push({ key, file: await new Promise((done, failed) => source.file(done, failed)) });
      continue;
    }
    // Each call returns only some of the entries.
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    const read = () => new Promise((done, failed) => reader.readEntries(done, failed));
    let more = await read();
    if (more.length === 0) files.push({ key: `${key}/`, file: new File([], '') });
    for (; more.length; more = await read()) {
      if (pending.push(...more) + files.length > MOST_FILES) throw new Error(TOO_MANY);
    }
  }
  return files;
}

/**
 * @param {Place} place
 * @param {Upload[]} files
 * @param {{ replaces?: boolean, note?: string }} options The note follows the result.
 */
export function upload(place, files, { replaces = false, note = '' } = {}) {
  if (files.length === 0) return;
  if (files.length > MOST_FILES) throw new Error(TOO_MANY);
  enqueue(
    `Upload ${files.length === 1 ? files[0].key : count(files.length, 'file')}`,
    async job => {
      job.format = size;
      job.total = files.reduce((sum, it) => sum + it.file.size, 0);
      const rest = new Set(files);
      job.offers = { 'Try again': () => upload(place, [...rest], { replaces }) };

      const before = replaces && place.summary.has_history && (await ifAllowed(readPage(place, {}, job.signal)));
      /** @type {Upload[]} */
      const existing = [];
      try {
        await job.each(files, async one => {
          if (!(await put(job, place, one, replaces)) && !one.key.endsWith('/')) {
            existing.push(one);
            throw new Error('It already exists, and was not replaced.');
          }
          rest.delete(one);
          const done = files.length === 1 && replaces ? one.key : count(files.length - rest.size, 'file');
          job.result = `${replaces ? 'Replaced' : 'Uploaded'} ${done}.${note}`;
        });
      } finally {
        if (rest.size === 0) job.offers = {};
        const sent = files.filter(it => !rest.has(it)).map(it => place.prefix + it.key);
        if (before && sent.length) await offerToUndo(job, place, sent, before.end);
      }

      if (existing.length === 0) return;
      // The settings may have changed since the page was opened.
      const current = await placeOf(place.bucket, place.prefix, job.signal);
      if (!document.querySelector('dialog[open]')) askToReplace(current, existing, job);
    },
    `${place.bucket}/${place.prefix}`,
  );
}

/**
 * Offers to take back the changes of these keys since the cursor `after`. It leaves out the keys that a client has
 * changed too, because their undo would also take back that change.
 * @type {(job: Job, place: Place, sent: string[], after: string) => Promise<void>}
 */
async function offerToUndo(job, place, sent, after) {
  const changes = new Map(sent.map(key => [key, 0]));
  let until = after;
  for await (const page of readFeed(place, { after }, null)) {
    for (const { key } of page.changes) {
      const earlier = changes.get(key);
      if (earlier !== undefined) changes.set(key, earlier + 1);
    }
    until = page.cursor;
  }

  const keys = sent.filter(key => changes.get(key) === 1);
  const goal = /** @type {const} */ ({ from: 'history', start: { after }, until });
  if (keys.length) offerUndo(job, 'Undo the upload', place, { goal, keys });
  for (const [key, amount] of changes) {
    if (amount > 1) job.fail(key, 'A client has changed it too, so only the tab “History” can restore it.');
  }
}

/** @param {Place} place */
export const askForFolder = ({ bucket, prefix }) =>
  ask({
    title: 'New folder',
    body: field('name', 'Name', { example: 'reports' }),
    action: 'Create the folder',
    command: (/** @type {{ name?: string }} */ { name }) =>
      command('aws s3api put-object --bucket', bucket, '--key', `${prefix}${name?.replace(/\/$/, '') || 'NAME'}/`),
    run: async (/** @type {{ name: string }} */ { name }) => {
      const parts = name.replace(/\/$/, '').split('/');
      parts.forEach(checkName);
      const key = `${prefix}${parts.join('/')}/`;
      await send('PUT', bucket, key, { headers: { 'if-none-match': '*' } }).catch(error => {
        throw error.status === 412 ? new Error('This folder already exists.') : error;
      });
      location.assign(addressOf(bucket, key));
    },
  });

/**
 * Sends one file. Returns `false` if it exists and may not be replaced.
 * @type {(job: Job, place: Place, one: Upload, replaces: boolean) => Promise<boolean>}
 */
async function put(job, { bucket, prefix }, { key: name, file }, replaces) {
  const key = prefix + name;
  const { signal } = job;
  let sent = 0;
  /** @param {number} bytes */
  const progress = bytes => {
    job.advance(bytes - sent);
    sent = bytes;
  };
  /** @type {Record<string, string>} */
  const condition = replaces ? {} : { 'if-none-match': '*' };
  const headers = { 'content-type': file.type || 'application/octet-stream' };
  try {
    // If the caller may not read, the condition still protects the object.
    if (!replaces && file.size > LOOK_FIRST && (await send('HEAD', bucket, key, { signal }).catch(() => false)))
      return false;
    if (file.size > PART) await sendParts(path(bucket, key), file, { headers, condition, progress, signal });
    else await send('PUT', bucket, key, { body: file, headers: { ...headers, ...condition }, progress, signal });
    return true;
  } catch (error) {
    // If this fails too, a lifecycle rule of the bucket can remove the parts.
    if (signal.aborted) await forget(path(bucket, key), file).catch(() => {});
    if (failure(error).status !== 412) throw error;
    return false;
  } finally {
    progress(file.size);
  }
}

/** @param {Admin.BucketSummary} summary */
function fateOfReplaced({ can_undo, has_history }) {
  if (!can_undo) return 'This bucket keeps neither old versions nor a history, so this cannot be undone.';
  if (has_history) return 'The bucket keeps the replaced content in its history, so this can be undone.';
  return 'The bucket keeps the replaced content as an old version, which you can restore in the details of the file.';
}

/** @type {(place: Place, files: Upload[], job: Job) => void} */
const askToReplace = (place, files, job) =>
  ask({
    title: `Replace ${count(files.length, 'file')}?`,
    body: html`<p>${fateOfReplaced(place.summary)}</p>
    <ul class="names">${files.slice(0, MOST_NAMED).map(it => html`<li>${named(it.key)}</li>`)}
      ${files.length > MOST_NAMED ? html`<li class="soft">and ${number(files.length - MOST_NAMED)} more</li>` : ''}</ul>`,
    action: 'Replace',
    isDanger: !place.summary.can_undo,
    command: files.map(it => command('kvfs cp', `./${it.key}`, uri(place.bucket, place.prefix + it.key))),
    run: () => {
      if (job.failed === files.length) dismiss(job);
      upload(place, files, { replaces: true });
    },
  });
