// Copies, moves and renames. S3 has no move, so each object is copied and then deleted. No object is replaced.
import { html } from '../view.js';
import { send } from '../api.js';
import { ask, field } from '../dialog.js';
import { command, uri, visible } from '../names.js';
import { enqueue } from '../queue.js';
import { etagOfCopy, path } from '../requests.js';
import { split } from '../rights.js';
import { count, number } from '../text.js';
import { exactKey, objectsOf } from './listing.js';
import { addressOf } from './place.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('./place.js').Place} Place */
/** @typedef {{ bucket: string, key: string }} Name */

const MOST_OBJECTS = 100_000;

/** The largest object that CopyObject accepts. */
const MOST_BYTES = 5 * 2 ** 30;

/** What a copy loses unless its request names it. */
const CARRIED = [
  'x-amz-server-side-encryption',
  'x-amz-server-side-encryption-aws-kms-key-id',
  'x-amz-storage-class',
  'x-amz-website-redirect-location',
];

const MOVE = {
  verb: 'Move',
  done: 'Moved',
  tool: 'kvfs mv',
  note: 'A file stays where it is if its new name already exists. Old versions do not move.',
};
const COPY = {
  verb: 'Copy',
  done: 'Copied',
  tool: 'kvfs cp',
  note: 'No file is replaced. Old versions are not copied.',
};

/** @type {(place: Place, selection: Entry[]) => void} */
export const askToMove = (place, selection) => askForTarget(place, selection, MOVE);

/** @type {(place: Place, selection: Entry[]) => void} */
export const askToCopy = (place, selection) => askForTarget(place, selection, COPY);

/** @type {(place: Place, selection: Entry[], mode: typeof MOVE) => void} */
function askForTarget({ bucket, prefix }, selection, mode) {
  const only = selection.length === 1 ? selection[0] : undefined;
  const what = only ? visible(only.key.slice(prefix.length)) : count(selection.length, 'item');

  /** @type {(to: string, key: string) => Name} Returns the new name of a key. */
  function target(to, key) {
    const [other, rest] = split(to.replace(/^s3:\/\//, ''));
    const folder = rest && !rest.endsWith('/') ? `${rest}/` : rest;
    if (only && !only.isFolder && folder !== rest) return { bucket: other, key: rest };
    return { bucket: other, key: folder + key.slice((only?.isFolder ? only.key : prefix).length) };
  }

  ask({
    title: `${mode.verb} ${what}`,
    body: html`${field('to', only ? 'New name, with its bucket' : 'Bucket and folder', { value: `${bucket}/${only?.key ?? prefix}` })}
      <p class="soft small">${mode.note}</p>`,
    action: mode.verb,
    command: ({ to = '' }) =>
      selection.map(it => {
        const name = target(to, it.key);
        return command(
          `${mode.tool} --no-clobber`,
          it.isFolder && '-r',
          uri(bucket, it.key),
          uri(name.bucket, name.key),
        );
      }),
    run: ({ to = '' }) => {
      for (const { key, isFolder } of selection) {
        const name = target(to, key);
        if (!/^\w[\w.-]{2,}$/.test(name.bucket))
          throw new Error(`Begin with the name of a bucket, as in ${bucket}/archive/.`);
        if (name.bucket !== bucket) continue;
        if (name.key === key) throw new Error('This is the current name. Enter another one.');
        if (isFolder && name.key.startsWith(key)) throw new Error('A folder cannot go into itself.');
      }
      enqueue(`${mode.verb} ${what}`, job => transferAll(job, bucket, selection, key => target(to, key), mode));
      location.assign(addressOf(bucket, prefix));
    },
  });
}

/** @type {(job: import('../queue.js').Job, bucket: string, selection: Entry[], target: (key: string) => Name, mode: typeof MOVE) => Promise<void>} */
async function transferAll(job, bucket, selection, target, mode) {
  // List everything first. Otherwise, a moved object could be listed and moved again.
  /** @type {Map<string, Entry>} */
  const objects = new Map();
  for await (const page of objectsOf(bucket, selection, job.signal)) {
    for (const entry of page) objects.set(entry.key, entry);
    if (objects.size > MOST_OBJECTS)
      throw new Error(`Nothing was changed. For more than ${number(MOST_OBJECTS)} files, use \`${mode.tool}\`.`);
  }

  job.total = objects.size;
  await job.each([...objects.values()], async entry => {
    if (entry.size > MOST_BYTES) throw new Error(`It has more than 5 GiB. Use \`${mode.tool}\`.`);
    await transferOne({ bucket, key: exactKey(entry) }, target(entry.key), mode === MOVE);
    job.advance(1);
    job.result = `${mode.done} ${count(job.done, 'file')}.`;
  });
}

/** @type {(from: Name, to: Name, deletes: boolean) => Promise<void>} It cannot be cancelled, so that no object stays in both places. */
async function transferOne(from, to, deletes) {
  const head = await send('HEAD', from.bucket, from.key, { signal: null });
  // A proxy that compresses responses marks their ETags as weak.
  const etag = head.getResponseHeader('etag')?.replace(/^W\//, '') ?? '';
  const isMarker = from.key.endsWith('/') && head.getResponseHeader('content-length') === '0';
  const headers = {
    ...carriedHeaders(head),
    'x-amz-copy-source': path(from.bucket, from.key),
    'x-amz-copy-source-if-match': etag,
    'if-none-match': '*',
  };
  if (to.key) {
    await send('PUT', to.bucket, to.key, { headers }).then(etagOfCopy, error => {
      if (error.status !== 412) throw error;
      if (!isMarker) throw new Error('Its new name already exists, or it has just changed.');
    });
  } else if (!isMarker) {
    throw new Error('Its new name would be empty.');
  }
  if (!deletes) return;
  await send('DELETE', from.bucket, from.key, { headers: { 'if-match': etag } }).catch(error => {
    throw new Error(`It was copied, but not deleted. ${error.message}`);
  });
}

/**
 * Returns the headers with which a copy keeps the encryption, the class and the redirect of its source.
 * @param {XMLHttpRequest} head
 * @returns {Record<string, string>}
 */
export const carriedHeaders = head =>
  Object.fromEntries(CARRIED.map(name => [name, head.getResponseHeader(name)]).filter(([, value]) => value));
