// Copies and moves objects. S3 has no move, so each object is copied and then deleted. No object is replaced.
import { failure, readSetting, send } from '../api.js';
import { enqueue } from '../queue.js';
import { etagOfCopy, path } from '../requests.js';
import { count, number } from '../text.js';
import { exactKey, objectsOf } from './listing.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('../queue.js').Job} Job */
/** @typedef {{ bucket: string, key: string }} Name */
/** @typedef {{ key: string, to: Name, isNew: boolean }} Moved */
/** @typedef {{ verb: string, done: string, tool: string, deletes: boolean }} Mode */
/** @typedef {{ target: (key: string) => Name, where: string }} Goal The new name of each key, and the path that the result names. */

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

/** The headers in which a copy equals its source. */
const COPIED =
  /^(etag|cache-control|expires|content-(type|encoding|language|disposition)|x-amz-(meta-.*|tagging-count)):/;

/** @type {(job: Job, bucket: string, selection: Entry[], goal: Goal, mode: Mode) => Promise<void>} */
export async function transferAll(job, bucket, selection, { target, where }, mode) {
  // List everything first. Otherwise, a moved object could be listed and moved again.
  /** @type {Map<string, Entry>} */
  const objects = new Map();
  for await (const page of objectsOf(bucket, selection, job.signal)) {
    for (const entry of page) objects.set(entry.key, entry);
    if (objects.size > MOST_OBJECTS)
      throw new Error(`Nothing was changed. For more than ${number(MOST_OBJECTS)} files, use \`${mode.tool}\`.`);
  }

  /** @type {Set<Moved>} */
  const moved = new Set();
  job.total = objects.size;
  await job.each([...objects.values()], async entry => {
    if (entry.size > MOST_BYTES) throw new Error(`It has more than 5 GiB. Use \`${mode.tool}\`.`);
    const to = target(entry.key);
    const isNew = await transferOne({ bucket, key: exactKey(entry) }, to, mode.deletes);
    job.advance(1);
    job.result = `${mode.done} ${count(job.done, 'file')} to ${where}.`;
    if (!mode.deletes) return;
    moved.add({ key: entry.key, to, isNew });
    job.offers.Undo ??= () => moveBack(bucket, moved);
  });
}

/** @type {(bucket: string, moved: Set<Moved>) => void} Removes each file that is back, so a retry has only the rest. */
const moveBack = (bucket, moved) =>
  enqueue('Undo the move', async job => {
    job.total = moved.size;
    await job.each([...moved], async one => {
      // What the destination had before the move also stays there.
      await transferOne(one.to, { bucket, key: one.key }, one.isNew);
      moved.delete(one);
      job.advance(1);
      job.result = `Moved ${count(job.done, 'file')} back.`;
    });
  });

/**
 * Returns whether the target is new. This cannot be cancelled, so that no object stays in both places.
 * @type {(from: Name, to: Name, deletes: boolean) => Promise<boolean>}
 */
async function transferOne(from, to, deletes) {
  const head = await headOf(from);
  // A proxy that compresses responses marks their ETags as weak.
  const etag = head.getResponseHeader('etag')?.replace(/^W\//, '') ?? '';
  const isMarker = from.key.endsWith('/') && head.getResponseHeader('content-length') === '0';
  const headers = {
    ...carriedHeaders(head),
    'x-amz-copy-source': path(from.bucket, from.key),
    'x-amz-copy-source-if-match': etag,
    'if-none-match': '*',
  };
  let isNew = true;
  try {
    etagOfCopy(await send('PUT', to.bucket, to.key, { headers }));
  } catch (error) {
    if (failure(error).status !== 412) throw error;
    isNew = false;
  }
  if (!isNew && !isMarker && !(deletes && (await isCopied(from, to))))
    throw new Error('Its new name already exists, or it has just changed.');

  if (deletes) {
    await send('DELETE', from.bucket, from.key, { headers: { 'if-match': etag } }).catch(error => {
      throw new Error(`It was copied, but not deleted. ${error.message}`);
    });
  }
  return isNew;
}

/**
 * Returns whether `to` is a copy of `from`, as an interrupted move leaves it: it has the same content, metadata and
 * tags, and is not older. If one of them cannot be read, it does not count as a copy.
 * @type {(from: Name, to: Name) => Promise<boolean>}
 */
export async function isCopied(from, to) {
  /** @param {Name} name */
  async function read(name) {
    const head = await headOf(name);
    const tags = await readSetting(name.bucket, name.key, 'tagging');
    const headers = head.getAllResponseHeaders().split('\r\n');
    return {
      changed: Date.parse(head.getResponseHeader('last-modified') ?? ''),
      state: JSON.stringify([headers.filter(it => COPIED.test(it)), tags?.innerHTML]),
      carried: carriedHeaders(head),
    };
  }
  const [source, copy] = await Promise.all([read(from), read(to)]).catch(() => []);
  if (!source || !copy) return false;
  // The copy can have more of these headers, such as the default encryption of its bucket.
  const isCarried = Object.entries(source.carried).every(([name, value]) => copy.carried[name] === value);
  return isCarried && source.state === copy.state && source.changed <= copy.changed;
}

/** @param {Name} name */
const headOf = ({ bucket, key }) => send('HEAD', bucket, key, { signal: null });

/**
 * Returns the headers with which a copy keeps the encryption, the class and the redirect of its source.
 * @param {XMLHttpRequest} head
 * @returns {Record<string, string>}
 */
export const carriedHeaders = head =>
  Object.fromEntries(CARRIED.map(name => [name, head.getResponseHeader(name)]).filter(([, value]) => value));
