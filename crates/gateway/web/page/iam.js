// Requests to the IAM and STS APIs, with the session.
import { s3, text } from './requests.js';
import { parseXml } from './xml.js';

/** @typedef {'User' | 'Group' | 'Role'} Kind */
/** @typedef {{ kind: Kind, name: string }} Holder A user, group or role. */
/** @typedef {Record<string, string>} Parameters */

/**
 * @typedef {object} Listing The part of a list that has been fetched.
 * @property {Element[]} items
 * @property {() => Promise<void>} [more] Appends the next page. Absent after the last one.
 */

/** The inline policy that disables a user. `kvfs user disable` and MinIO's admin API use the same name. */
export const DISABLED = 'minio-disabled';

/** Entries in a page that is shown, and the most that IAM returns at once. */
const PAGE = 100;
const LARGEST_PAGE = 1000;

/**
 * Runs an action, and returns the element with its result.
 * @param {string} action
 * @param {Parameters} [parameters]
 * @returns {Promise<Element>}
 */
export async function call(action, parameters = {}) {
  const options = /** @type {object} */ ({ body: new URLSearchParams({ Action: action, ...parameters }) });
  const result = parseXml((await s3('POST', '/', options)).responseText).querySelector(`${action}Result`);
  if (!result) throw new Error(`The browser cannot read the response to ${action}.`);
  return result;
}

/**
 * Returns the first page of a list. `name` is the element around its members.
 * @param {string} action
 * @param {Parameters} parameters
 * @param {string} name
 */
export async function firstPage(action, parameters, name, size = PAGE) {
  /** @type {Listing} */
  const listing = { items: [] };
  /** @param {Parameters} after */
  const append = async after => {
    const result = await call(action, { ...parameters, MaxItems: String(size), ...after });
    listing.items.push(...result.querySelectorAll(`:scope > ${name} > member`));
    const hasMore = text(result, 'IsTruncated') === 'true';
    listing.more = hasMore ? () => append({ Marker: text(result, 'Marker') }) : undefined;
  };
  await append({});
  return listing;
}

/**
 * Returns all members of a list.
 * @param {string} action
 * @param {Parameters} parameters
 * @param {string} name
 */
export async function all(action, parameters, name) {
  const listing = await firstPage(action, parameters, name, LARGEST_PAGE);
  while (listing.more) await listing.more();
  return listing.items;
}

/**
 * Returns the HTTP status of a failed request.
 * @param {unknown} error
 */
export const statusOf = error => /** @type {{ status?: number }} */ (error).status;

/**
 * Returns the result of a request, or `undefined` if no policy allows it.
 * @template T
 * @param {Promise<T>} request
 */
export const ifAllowed = request =>
  request.catch(error => {
    if (statusOf(error) !== 403) throw error;
    return undefined;
  });

/**
 * Returns the parameter that names a holder.
 * @param {Holder} holder
 * @returns {Parameters}
 */
export const named = ({ kind, name }) => ({ [`${kind}Name`]: name });

/**
 * Returns a policy in a result. IAM sends it percent-encoded.
 * @param {Element} element
 * @param {string} name
 */
export const documentIn = (element, name) => decodeURIComponent(text(element, name));

/**
 * Returns the names of the inline policies.
 * @param {Holder} holder
 */
export async function inlineNames(holder) {
  const names = await all(`List${holder.kind}Policies`, named(holder), 'PolicyNames');
  return names.map(it => it.textContent ?? '');
}

/**
 * Returns the text of an inline policy.
 * @param {Holder} holder
 * @param {string} PolicyName
 */
export async function inline(holder, PolicyName) {
  return documentIn(await call(`Get${holder.kind}Policy`, { ...named(holder), PolicyName }), 'PolicyDocument');
}

/**
 * Sets an inline policy. Without a document, removes it.
 * @param {Holder} holder
 * @param {string} PolicyName
 * @param {string} [PolicyDocument]
 * @param {string} [KvfsOldDocument] The text that it must still have. Empty if it must not exist.
 */
export function setInline(holder, PolicyName, PolicyDocument, KvfsOldDocument) {
  const which = { ...named(holder), PolicyName, ...(KvfsOldDocument === undefined ? {} : { KvfsOldDocument }) };
  if (PolicyDocument === undefined) return call(`Delete${holder.kind}Policy`, which);
  return call(`Put${holder.kind}Policy`, { ...which, PolicyDocument });
}

/**
 * Removes a user or group together with its keys, policies and members. If the caller may not remove all of that,
 * nothing is removed.
 * @param {Holder} holder
 */
export async function removeHolder(holder) {
  let result;
  do {
    result = await call(`Delete${holder.kind}`, { ...named(holder), KvfsForce: 'true' });
  } while (text(result, 'IsTruncated') === 'true');
}

/**
 * Returns the attached policies, each with `PolicyName` and `PolicyArn`.
 * @param {Holder} holder
 */
export const attached = holder => all(`ListAttached${holder.kind}Policies`, named(holder), 'AttachedPolicies');

/**
 * Returns the keys of a user, each with `AccessKeyId`, `Status` and `CreateDate`.
 * @param {string} UserName
 */
export const keysOf = UserName => all('ListAccessKeys', { UserName }, 'AccessKeyMetadata');
