// Who has signed in, and which lists of the page "Access" their policies allow.
import { call, ifAllowed, keysOf } from './iam.js';
import { isAdmin, session, subject, text } from './requests.js';

/** @typedef {import('./iam.js').Kind} Kind */

/**
 * @typedef {object} Caller
 * @property {string} name For the navigation bar.
 * @property {Kind[]} lists What the caller may list.
 * @property {string} [self] The name of a user who may list its own keys.
 */

/** @type {Kind[]} */
const KINDS = ['User', 'Group', 'Role'];

/** @type {{ session: string | null, caller: Caller } | undefined} */
let known;

/**
 * Returns who has signed in. Before `load` has succeeded, only the administrator has any lists.
 * @returns {Caller}
 */
export function caller() {
  if (isAdmin()) return { name: 'administrator', lists: KINDS };
  return known?.session === session() ? known.caller : { name: keyId() ?? '', lists: [] };
}

/** Returns whether the page "Access" has anything for the caller. */
export const managesAccess = () => caller().lists.length > 0 || caller().self !== undefined;

/** Returns whether the session is from single sign-on. */
export const isTemporary = () => subject()?.startsWith('role.') ?? false;

/** Asks the gateway, once for each session. It never fails: the page that is loaded next reports a broken gateway. */
export async function load() {
  const asked = session();
  if (!asked || isAdmin() || known?.session === asked) return;
  try {
    const [arn, ...mayList] = await Promise.all([
      ownArn(),
      ...KINDS.map(kind => succeeds(call(`List${kind}s`, { MaxItems: '1' }))),
    ]);
    const user = /:user\/(?:.*\/)?(.+)$/.exec(arn)?.[1];
    const [, role, person] = /:assumed-role\/(.+)\/(.+)$/.exec(arn) ?? [];
    const found = {
      name: role ? `${person} as ${role}` : user ?? keyId() ?? '',
      lists: KINDS.filter((_, nth) => mayList[nth]),
      self: user && await succeeds(keysOf(user)) ? user : undefined,
    };
    known = { session: asked, caller: found };
  } catch {
    // The next page asks again.
  }
}

const keyId = () => /^key\.(.+)$/.exec(subject() ?? '')?.[1];

/** @returns {Promise<string>} Empty if the request is refused, as an older server does for a user without policies. */
async function ownArn() {
  const identity = await ifAllowed(call('GetCallerIdentity'));
  return identity ? text(identity, 'Arn') : '';
}

/** @param {Promise<unknown>} request */
const succeeds = async request => await ifAllowed(request) !== undefined;
