// What users and roles can really do in the buckets of this account. The server computes that from all policies.
import { html } from './view.js';
import { get } from './api.js';
import { caller } from './caller.js';
import { row, section } from './controls.js';
import { visible } from './names.js';
import { missingBuckets } from './places.js';
import { split } from './rights.js';
import { when } from './widgets.js';

/** @typedef {import('./iam.js').Holder} Holder */

/**
 * @typedef {object} Access
 * @property {Map<string, Admin.Holder[]>} buckets
 * @property {boolean} isComplete
 * @property {string[]} [missing] The buckets that the permissions of one holder name, but that do not exist.
 */

/** Each bucket takes a request. */
const MOST_BUCKETS = 100;

/** @returns {Promise<Access>} Who has access to each bucket, as far as the caller may know. */
export async function readAccess() {
  const page = await get('buckets').catch(() => undefined);
  const own = page?.buckets.filter(it => it.owner === caller().account) ?? [];
  const summaries = await Promise.all(
    own.slice(0, MOST_BUCKETS).map(it => get('bucket/summary', { bucket: it.name }).catch(() => undefined)),
  );
  const buckets = new Map();
  for (const it of summaries) {
    if (it?.access && !it.access_notes.some(note => /^Users and roles|truncated/.test(note)))
      buckets.set(it.name, it.access);
  }
  return { buckets, isComplete: Boolean(page && !page.next) && buckets.size === own.length };
}

/**
 * Returns the access as it concerns one holder. A disabled user has none, whatever its permissions say.
 * @type {(access: Access, rights: import('./rights.js').Rights | undefined, isDisabled: boolean) => Promise<Access>}
 */
export const accessFor = async (access, rights, isDisabled) =>
  isDisabled
    ? { ...access, buckets: new Map() }
    : { ...access, missing: await missingBuckets(rights?.keys() ?? [], access.buckets.keys()) };

/** @type {(access: Access, holder: Holder) => (Admin.Holder & { bucket: string })[]} What it has beyond the public. */
export const grantsOf = ({ buckets }, { kind, name }) =>
  [...buckets].flatMap(([bucket, holders]) =>
    holders
      .filter(it => it.kind === kind.toLowerCase() && it.name.toLowerCase() === name.toLowerCase())
      .map(it => ({ ...it, bucket })),
  );

/** @type {(access: Access, holder: Holder) => string[]} Describes the bucket policies that give it more than the public. */
export const bucketPoliciesOf = (access, holder) =>
  grantsOf(access, holder).flatMap(({ bucket, because, text }) => {
    const ofPublic = access.buckets.get(bucket)?.find(it => it.kind === 'public')?.because ?? [];
    const ofPolicy = because.filter(why => why.endsWith('the bucket policy'));
    const remark = ofPolicy.length < because.length ? ', counting its other permissions' : '';
    return ofPolicy.some(why => !ofPublic.includes(why)) ? [`bucket policy of ${bucket} (${text}${remark})`] : [];
  });

/**
 * Returns a remark if a permission of a holder is known to have no effect, as in a fork or under a Deny, or if
 * its bucket does not exist.
 * @type {(access: Access, holder: Holder, place: string, right: import('./rights.js').Right) => string}
 */
export function remarkOn(access, holder, place, right) {
  const [bucket, folder] = split(place);
  if (access.missing?.includes(bucket)) {
    return ` (there is no such bucket${right === 'write' && !folder ? ', but this permission allows creating it' : ''})`;
  }
  const found =
    grantsOf(access, holder).find(it => it.bucket === bucket) ??
    access.buckets.get(bucket)?.find(it => it.kind === 'public');
  const isRefused =
    access.buckets.has(bucket) &&
    holder.kind !== 'Group' &&
    (found ? [found, ...found.folders] : []).every(it => it.rights[right] === 'none');
  return isRefused ? ' (not in force: the bucket or a Deny refuses it)' : '';
}

/** @type {(access: Access, holder: Holder) => unknown} */
export const effectiveView = (access, holder) =>
  when(holder.kind !== 'Group' && access.buckets.size, () =>
    section({
      title: 'Permissions in force',
      buttons: [],
      rows: grantsOf(access, holder).map(it =>
        row(
          html`<strong>${it.bucket}</strong>`,
          html`${visible(it.text)}<span class="note small">${visible(it.because.join('; '))}</span>`,
        ),
      ),
      empty: 'In the existing buckets, it has no more permissions than the public.',
      after: when(
        !access.isComplete,
        () => html`<p class="soft small">Some buckets were not checked. See the tab “Access” of each.</p>`,
      ),
    }),
  );
