// Who has signed in, and what the server allows them.
import { failure, get } from './api.js';
import * as provider from './provider.js';
import { isAdmin, session, subject } from './requests.js';

/** @typedef {import('./iam.js').Kind} Kind */

/**
 * `lists` are the parts of "Access" that the caller may list. `self` is the name of a user who may list its own keys.
 * @typedef {Admin.CallerInfo & { lists: Kind[], self?: string }} Caller
 */

/** @type {Kind[]} */
const KINDS = ['User', 'Group', 'Role'];

/** @type {Admin.AdminRight[]} Each includes those before it. */
const RIGHTS = ['none', 'monitor', 'operate', 'root'];

/** @type {Caller} */
const UNKNOWN = {
  name: '',
  account: '',
  admin: 'none',
  may_create_buckets: false,
  creatable_buckets: [],
  may_enable_versioning: false,
  iam_listings: [],
  region: 'us-east-1',
  urls: [],
  lists: [],
};

/** @type {{ session: string | null, caller: Caller } | undefined} */
let known;

/** @returns {Caller} Until `load` has succeeded, only the administrator has any rights. */
export function caller() {
  if (known?.session === session()) return known.caller;
  return isAdmin() ? { ...UNKNOWN, admin: 'root', lists: KINDS } : UNKNOWN;
}

/** @param {Admin.AdminRight} right */
export const may = right => RIGHTS.indexOf(caller().admin) >= RIGHTS.indexOf(right);

/** Returns the address of the store for other programs and people. */
export const endpoint = () => caller().public_url ?? location.origin;

/** Returns whether the page "Access" has anything for the caller. */
export const managesAccess = () => caller().lists.length > 0 || caller().self !== undefined || may('operate');

/** @param {import('./iam.js').Holder} holder Returns whether this is the user who has signed in. */
export const isSelf = ({ kind, name }) => kind === 'User' && caller().self?.toLowerCase() === name.toLowerCase();

/** Returns whether the session is from single sign-on. */
export const isTemporary = () => subject()?.startsWith('role.') ?? false;

/** Returns whether secrets may cross this connection. */
export const carriesSecrets = () => isSecureContext || provider.allowsPlainHttp;

/** Asks the gateway, once for each session. */
export async function load() {
  const asked = session();
  if (known?.session === asked) return;
  try {
    const [response] = await Promise.all([get('caller'), isSecureContext || provider.load()]);
    const info = { ...UNKNOWN, ...response };
    if (isTemporary()) info.name = info.name.replace(/^(.+)\/(.+)$/, '$2 as $1');
    /** @param {string} what */
    const mayList = what => info.iam_listings.includes(`iam:List${what}s`);
    const lists = info.admin === 'root' ? KINDS : KINDS.filter(mayList);
    known = { session: asked, caller: { ...info, lists, self: mayList('AccessKey') ? info.name : undefined } };
  } catch (error) {
    // The administrator needs the overview most when the store is broken.
    if (!isAdmin() || failure(error).status === 401) throw error;
  }
}
