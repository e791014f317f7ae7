// The permissions of a user, group or role for buckets and folders. The server reads them from an inline policy, and
// plans each change of it.
import { planOf } from './access-plan.js';
import { inlineNames } from './iam.js';

/** @typedef {import('./iam.js').Holder} Holder */
/** @typedef {'read' | 'write'} Right */
/** @typedef {{ permissions: Record<string, Right>, edited: string[] }} Result */
/** @typedef {Map<string, { right: Right, isEdited: boolean }>} Rights By `BUCKET` or `BUCKET/FOLDER/`. */

/** The name of the policy. */
export const BUCKETS = 'kvfs-buckets';

/** @type {import('./access-plan.js').Subject} */
export const PERMISSIONS = { bucket: '', name: 'permissions' };

/**
 * Returns the bucket of `BUCKET/KEY`, and what follows its slash.
 * @param {string} place
 */
export function split(place) {
  const [bucket, ...rest] = place.split('/');
  return [bucket, rest.join('/')];
}

/** @type {(holder: Holder) => Promise<Rights>} */
export async function rightsOf(holder) {
  if (!(await inlineNames(holder)).includes(BUCKETS)) return new Map();
  const { permissions, edited } = /** @type {Result} */ ((await planOf(PERMISSIONS, holder)).result);
  return new Map(
    Object.entries(permissions).map(([place, right]) => [place, { right, isEdited: edited.includes(place) }]),
  );
}
