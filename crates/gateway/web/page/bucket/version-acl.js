// Reads the ACL of a version, and writes it as the headers of a copy. `CopyObject` alone makes a private object.
import { send } from '../api.js';
import { ifAllowed } from '../iam.js';
import { text } from '../requests.js';
import { parseXml } from '../xml.js';

/**
 * @typedef {object} Acl
 * @property {string} owner Empty for an object of the native API.
 * @property {string[]} shared The sorted grants to others than the owner, such as `READ id="alice"`.
 */

const GROUPS = 'http://acs.amazonaws.com/groups/global';

/** A policy forbids a public ACL by its name, which the equivalent grants would evade. */
const CANNED = new Map([
  [`READ uri="${GROUPS}/AllUsers"`, 'public-read'],
  [`READ uri="${GROUPS}/AllUsers",WRITE uri="${GROUPS}/AllUsers"`, 'public-read-write'],
  [`READ uri="${GROUPS}/AuthenticatedUsers"`, 'authenticated-read'],
]);

/**
 * Returns `undefined` if the caller may not read the ACL.
 * @type {(bucket: string, entry: import('./listing.js').Entry, signal: AbortSignal | null) => Promise<Acl | undefined>}
 */
export async function aclOf(bucket, { key, version }, signal) {
  const response = await ifAllowed(send('GET', bucket, key, { parameters: { acl: '', versionId: version }, signal }));
  if (!response) return undefined;
  const policy = parseXml(response.responseText);
  const owner = text(policy, 'Owner > ID');
  const grants = [...policy.querySelectorAll('Grant')].map(it => {
    const [id, uri] = [text(it, 'Grantee > ID'), text(it, 'Grantee > URI')];
    return !uri && id === owner ? [] : `${text(it, 'Permission')} ${uri ? `uri="${uri}"` : `id="${id}"`}`;
  });
  return { owner, shared: grants.flat().sort() };
}

/** @type {(one: Acl, other: Acl | undefined) => boolean} */
export const sharesAlike = (one, other) => one.shared.join() === other?.shared.join();

/** @type {(acl: Acl) => Record<string, string>} Returns the headers that give a new object the grants of this ACL. */
export function aclHeaders({ owner, shared }) {
  const canned = CANNED.get(shared.join());
  if (canned) return { 'x-amz-acl': canned };
  /** @type {Record<string, string>} */
  const headers = {};
  for (const grant of shared.length ? [`FULL_CONTROL id="${owner}"`, ...shared] : []) {
    const [permission, grantee] = grant.split(/ (.*)/);
    const name = `x-amz-grant-${permission.toLowerCase().replace('_', '-')}`;
    headers[name] = headers[name] ? `${headers[name]},${grantee}` : grantee;
  }
  return headers;
}
