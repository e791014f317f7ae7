// Restores a folder from S3 versions, with the same requests as `kvfs restore` and `kvfs undo -r`.
//
// A restore only adds versions, and its undo only adds versions and delete markers, so neither destroys anything. Each
// write is conditional on the entry that the plan has seen, so a client that changes a file meanwhile wins.
import { failure, send } from '../api.js';
import { ifAllowed } from '../iam.js';
import { command } from '../names.js';
import { enqueue } from '../queue.js';
import { encode, etagOfCopy, path } from '../requests.js';
import { count, number } from '../text.js';
import { exactKey, pages } from './listing.js';
import { carriedHeaders } from './move.js';
import { placeOf } from './place.js';
import { aclHeaders, aclOf, sharesAlike } from './version-acl.js';
import { addLosses, seriesOf } from './version-plan.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./version-plan.js').Losses} Losses */
/** @typedef {{ signal: AbortSignal, report: (text: string) => void }} Work */

/**
 * @typedef {object} Step The change of one key.
 * @property {string} key
 * @property {import('./plan.js').Action} action
 * @property {Entry} current The newest version or delete marker.
 * @property {Entry} [source] The version that comes back.
 * @property {string} [error] Why the key cannot be restored.
 */

/** @typedef {Entry & { gaps?: string[] }} Written A new entry, with a sentence for each property that it lacks. */

/** This gap usually concerns all files, most of which were private. So a restore names it only once. */
const UNREADABLE_ACL = 'Files whose ACL you may not read come back private.';

/** The most keys in a plan, and the most versions of one key. */
const MOST = 200_000;

/** Keys that are checked at the same time. Browsers open six connections. */
const CHECKS = 4;

/** The headers that the author of an object chooses. */
const OWN_HEADER =
  /^(cache-control|content-(disposition|encoding|language|type)|expires|x-amz-(meta-.*|storage-class|website-redirect-location)):/;

/** @param {Place} place Throws if a write would keep no version of what it replaces. */
export async function refuseSuspended({ bucket, prefix }) {
  // The settings may have changed since the page was opened.
  if ((await placeOf(bucket, prefix)).summary.versioning === 'enabled') return;
  throw new Error(
    'Versioning is suspended, so a restore could destroy current files. First enable it in the settings, or run ' +
      `\`${command('kvfs bucket versions', bucket, 'on')}\`.`,
  );
}

/**
 * Returns the series of deletes or overwrites in a folder, the newest first.
 * @type {(place: Place, lossesOf: (entries: Entry[]) => Losses[], work: Work) => Promise<Losses[]>}
 */
export async function findSeries(place, lossesOf, work) {
  /** @type {Map<number, Losses>} */
  const byTime = new Map();
  for await (const entries of versionsByKey(place, work)) {
    for (const loss of lossesOf(entries)) {
      const known = byTime.get(loss.time);
      if (known) addLosses(known, loss);
      else byTime.set(loss.time, loss);
    }
    refuseTooMany(byTime.size);
  }
  return seriesOf([...byTime.values()]);
}

/**
 * Returns the steps for all keys that differ from the state that `choose` finds for them. New files stay.
 * @type {(place: Place, choose: (entries: Entry[]) => import('./version-plan.js').Earlier, work: Work) => Promise<Step[]>}
 */
export async function prepare(place, choose, work) {
  /** @type {Step[]} */
  const candidates = [];
  for await (const entries of versionsByKey(place, work)) {
    const [current] = entries;
    const { action, source } = choose(entries);
    if (action) candidates.push({ key: current.key, action: action === 'delete' ? 'keep' : action, current, source });
    refuseTooMany(candidates.length);
  }

  const steps = [];
  for (let at = 0; at < candidates.length; at += CHECKS) {
    work.report(`Checked ${number(at)} of ${count(candidates.length, 'file')}…`);
    const batch = candidates.slice(at, at + CHECKS);
    steps.push(...(await Promise.all(batch.map(it => check(place.bucket, it, work.signal)))).flat());
  }
  return steps;
}

/** @param {Step[]} steps Returns those that change a file. */
export const writesOf = steps => steps.filter(it => !it.error && it.action !== 'keep');

/**
 * Carries out a plan, and offers its undo, also after an interruption.
 * @type {(job: import('../queue.js').Job, place: Place, steps: Step[]) => Promise<void>}
 */
export async function carryOut(job, place, steps) {
  const writes = writesOf(steps);
  job.total = writes.length;
  job.result = 'Nothing was changed.';
  for (const { key, error } of steps) if (error) job.fail(key, error);
  // Let the second of the newest version end. Otherwise no time would separate the earlier state from this restore.
  await new Promise(done => setTimeout(done, 1000));
  await refuseSuspended(place);

  /** @type {Step[]} */
  const reverse = [];
  let deleted = 0;
  let note = '';
  await job.each(writes, async ({ key, current, source }) => {
    const written = source ? await restoreVersion(place.bucket, source, current) : await hide(place.bucket, current);
    reverse.push(
      current.isDeleted
        ? { key, action: 'delete', current: written }
        : { key, action: 'revert', current: written, source: current },
    );
    for (const gap of written.gaps ?? []) {
      if (gap === UNREADABLE_ACL) note = ` ${gap}`;
      else job.fail(key, gap);
    }
    if (!source) deleted += 1;
    job.advance(1);
    job.result = `Restored ${count(job.done - deleted, 'file')}${deleted ? `, and deleted ${number(deleted)}` : ''}.${note}`;
    job.offers.Undo = () => enqueue('Undo the restore', undo => carryOut(undo, place, reverse));
  });
}

/**
 * Makes a copy of `source` the current version, unless a client has changed the key since `current`. Returns the copy.
 * The requests cannot be cancelled, because their effect would be unknown.
 * @type {(bucket: string, source: Entry, current: Entry) => Promise<Written>}
 */
export async function restoreVersion(bucket, source, current) {
  const { key, size, version } = source;
  const original = await head(bucket, source, null);
  const acl = await aclOf(bucket, source, null);
  const headers = {
    ...carriedHeaders(original),
    'x-amz-copy-source': `${path(bucket, key)}?versionId=${encode(version)}`,
    ...conditionOf(current),
  };
  const response = await send('PUT', bucket, key, { headers: { ...headers, ...(acl && aclHeaders(acl)) } })
    .catch(error => {
      // The content matters more than its ACL, which the bucket or a policy may forbid.
      if (!acl?.shared.length || ![400, 403].includes(error.status)) throw error;
      return send('PUT', bucket, key, { headers });
    })
    .catch(explainConflict);
  const id = response.getResponseHeader('x-amz-version-id') ?? undefined;
  const copy = { key, size, etag: etagOfCopy(response), version: id };
  return { ...copy, gaps: await gapsOf(bucket, copy, original, acl) };
}

/**
 * Names the properties that a new copy lacks. A lock is never copied, because it could be impossible to remove.
 * @type {(bucket: string, copy: Entry, original: XMLHttpRequest, acl?: import('./version-acl.js').Acl) => Promise<string[]>}
 */
async function gapsOf(bucket, copy, original, acl) {
  const gaps = acl ? [] : [UNREADABLE_ACL];
  // The copy exists, so a failed check must not hide it from the undo. It counts as a gap.
  const found = acl?.owner ? await aclOf(bucket, copy, null).catch(() => undefined) : undefined;
  if (acl?.owner && !sharesAlike(acl, found)) gaps.push('It is restored without its ACL.');
  if (found && found.owner !== acl?.owner) gaps.push(`It is restored, but does not belong to ${acl?.owner}.`);

  /** @param {XMLHttpRequest} [response] */
  const until = response => Date.parse(response?.getResponseHeader('x-amz-object-lock-retain-until-date') ?? '') || 0;
  const lacksLock =
    original.getResponseHeader('x-amz-object-lock-legal-hold') === 'ON' ||
    (until(original) > Date.now() && until(original) > until(await head(bucket, copy, null).catch(() => undefined)));
  if (lacksLock) gaps.push('It is restored, but its retention or legal hold protects only the old version.');
  return gaps;
}

/** @type {(bucket: string, current: Entry) => Promise<Written>} Adds a delete marker, and returns it. */
async function hide(bucket, current) {
  await send('DELETE', bucket, current.key, { headers: conditionOf(current) }).catch(explainConflict);
  return { key: current.key, size: 0, isDeleted: true };
}

/** @type {(current: Entry) => Record<string, string>} */
const conditionOf = ({ isDeleted, etag = '' }) => (isDeleted ? { 'if-none-match': '*' } : { 'if-match': etag });

/** @type {(error: unknown) => never} If a client has deleted the file, `If-Match` fails with 404. */
function explainConflict(error) {
  if (![404, 412].includes(failure(error).status ?? 0)) throw error;
  throw new Error('A client has changed it meanwhile, and that change stays.');
}

/**
 * Yields the versions and delete markers of each key, the newest first.
 * @param {Place} place
 * @param {Work} work
 */
async function* versionsByKey({ bucket, prefix }, { signal, report }) {
  /** @type {Entry[]} */
  let entries = [];
  let seen = 0;
  for await (const page of pages(bucket, { prefix, hasVersions: true, signal })) {
    for (const entry of page) {
      if (entries.length && (entry.key !== entries[0].key || entry.isBinary !== entries[0].isBinary)) {
        yield entries;
        entries = [];
      }
      refuseTooMany(entries.push(entry));
    }
    seen += page.length;
    report(`Read ${count(seen, 'version')}…`);
  }
  if (entries.length) yield entries;
}

/** @param {number} amount */
function refuseTooMany(amount) {
  if (amount <= MOST) return;
  throw new Error(`There are more than ${number(MOST)} changes. Restore single folders, or use \`kvfs restore\`.`);
}

/**
 * Returns the step, with an error if its version cannot be read. Returns none if an earlier restore has done it.
 * @type {(bucket: string, step: Step, signal: AbortSignal) => Promise<Step[]>}
 */
async function check(bucket, step, signal) {
  const { action, current, source } = step;
  if (action === 'forgotten') return [{ ...step, error: 'Its version has expired, or was deleted for good.' }];
  if (action === 'keep' || !source) return [step];
  try {
    const original = await head(bucket, source, signal);
    const mayBeCopy = action === 'revert' && current.etag === source.etag;
    return mayBeCopy && (await isCopy(bucket, current, source, original, signal)) ? [] : [step];
  } catch (error) {
    // A name that a browser cannot send fails without a status, or with the status 0 as a lost connection does.
    const { status = 400, message } = failure(error);
    const isTransient = status >= 500 || status === 401 || (status === 0 && !['.', '..'].includes(step.key));
    if (isTransient) throw error;
    return [{ ...step, error: message }];
  }
}

/** @type {(bucket: string, entry: Entry, signal: AbortSignal | null) => Promise<XMLHttpRequest>} */
const head = (bucket, entry, signal) =>
  send('HEAD', bucket, exactKey(entry), { parameters: { versionId: entry.version }, signal }).catch(error => {
    // The response to a HEAD request has no message.
    const reasons = new Map([
      [400, 'The console cannot read its version. It may need the encryption key of its client.'],
      [403, 'You may not read its version.'],
      [404, 'Its version no longer exists.'],
    ]);
    throw Object.assign(error, { message: reasons.get(error.status) ?? error.message });
  });

/**
 * Returns whether `current`, which has the content of `source`, also has its headers, encryption, ACL and tags.
 * @type {(bucket: string, current: Entry, source: Entry, original: XMLHttpRequest, signal: AbortSignal) => Promise<boolean>}
 */
async function isCopy(bucket, current, source, original, signal) {
  // A current version that cannot be read is no copy of a readable one.
  const copy = await head(bucket, current, signal).catch(() => undefined);
  if (!copy || ownHeaders(copy) !== ownHeaders(original)) return false;
  // The copy of an unencrypted object gets the default encryption of the bucket.
  if (Object.entries(carriedHeaders(original)).some(([name, it]) => copy.getResponseHeader(name) !== it)) return false;

  const acl = await aclOf(bucket, source, signal);
  if (acl && !sharesAlike(acl, await aclOf(bucket, current, signal))) return false;

  const [ours, theirs] = await Promise.all(
    [current, source].map(({ key, version }) =>
      // Whoever may not read the tags cannot copy them either.
      ifAllowed(send('GET', bucket, key, { parameters: { tagging: '', versionId: version }, signal })),
    ),
  );
  return !theirs || ours?.responseText === theirs.responseText;
}

/** @param {XMLHttpRequest} response The browser sorts its headers by name. */
const ownHeaders = response =>
  response
    .getAllResponseHeaders()
    .split('\r\n')
    .filter(it => OWN_HEADER.test(it))
    .join('\n');
