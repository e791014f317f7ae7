// The page "Access": the lists of users, groups and roles. The page of one of them is in holder.js, and the keys of
// accounts are in keys.js.
import { html, nothing } from './view.js';
import { apply, planOf, warningsView } from './access-plan.js';
import { get } from './api.js';
import { caller, may } from './caller.js';
import { address, linesOf, linkTo, orUndo, progress, showMore, submitted } from './controls.js';
import { ask, field } from './dialog.js';
import { accessFor, bucketPoliciesOf, readAccess, remarkOn } from './effective.js';
import * as holders from './holder.js';
import { all, attached, call, DISABLED, firstPage, inlineNames, named, removeHolder } from './iam.js';
import * as keys from './keys.js';
import { command, flag, iamCommand, visible } from './names.js';
import { PlaceFields } from './places.js';
import { inlineCommand } from './policies.js';
import { text } from './requests.js';
import { BUCKETS, PERMISSIONS, rightsOf } from './rights.js';
import { count, moment } from './text.js';
import { createKey, whyNoKeys } from './user-keys.js';

/** @typedef {import('./iam.js').Kind} Kind */
/** @typedef {import('./controls.js').Fields} Fields */

/** @type {Record<string, Kind | undefined>} The kinds by their names in the address. */
const KINDS = { users: 'User', groups: 'Group', roles: 'Role' };

const ACCOUNT_KEYS = '#/access/keys';

const PURPOSE = {
  User: 'A user is a person or a program with its own keys. It can only do what its policies allow.',
  Group: 'The members of a group have its permissions.',
  Role: html`People and programs assume a role for some hours, without a stored key. <code>kvfs oidc add</code> creates
    roles for single sign-on.`,
};

/**
 * Loads a list, or the page of a user, group or role. The first part is `users`, `groups`, `roles` or `keys`.
 * @param {import('./console.js').Visit} visit
 */
export async function open(visit) {
  const shown = await fetchPart(visit, ...visit.parts);
  progress.problem = undefined;
  return { view: () => view(shown) };
}

/** @param {{ tab: string, view: () => unknown }} shown */
function view(shown) {
  const { lists, self } = caller();
  const tabs = lists.map(kind => [address(kind), `${kind}s`]);
  if (self && !lists.includes('User')) tabs.unshift([address('User'), 'Your user']);
  if (may('operate')) tabs.push([ACCOUNT_KEYS, 'All keys']);
  return html`<header class="path"><h1>Access</h1></header>
    <nav class="tabs" aria-label="Access">${tabs.map(
      ([to, title]) => html`<a href=${to}
      aria-current=${to === shown.tab ? 'true' : nothing}>${title}</a>`,
    )}</nav>
    ${progress.problem ? html`<p class="risk notice" role="alert">${progress.problem}</p>` : nothing}
    ${shown.view()}`;
}

/**
 * @param {import('./console.js').Visit} visit
 * @param {string} [part]
 * @param {string} [name]
 */
async function fetchPart(visit, part = '', name = '') {
  const { lists, self } = caller();
  const first = self ? 'User' : lists[0];
  if ((part === 'keys' || !first) && may('operate')) return { tab: ACCOUNT_KEYS, view: await keys.load() };

  const kind = (Object.hasOwn(KINDS, part) && KINDS[part]) || first;
  const one = name || (kind === 'User' && !lists.includes(kind) && self);
  if (one) return { tab: address(kind), view: await holders.load({ kind, name: one }) };

  const listing = await firstPage(`List${kind}s`, {}, `${kind}s`);
  const uses =
    kind === 'User' && may('operate')
      ? (await get('keys/all')).keys.filter(it => it.account === caller().account)
      : undefined;

  // Each row needs several requests, so they are filled in one after the other.
  /** @type {Map<string, unknown>} */
  const known = new Map();
  const access = readAccess();
  let loading = Promise.resolve();
  /** @param {string} name */
  function permissions(name) {
    if (known.has(name)) return known.get(name);
    known.set(name, '…');
    loading = loading.then(async () => {
      if (visit.signal.aborted) return;
      known.set(name, await describe({ kind, name }, await access).catch(() => 'not known'));
      visit.draw();
    });
    return '…';
  }
  return { tab: address(kind), view: () => list(kind, listing, permissions, uses) };
}

/**
 * Returns its buckets, policies and groups in one line.
 * @param {import('./iam.js').Holder} holder
 * @param {import('./effective.js').Access} everyone
 */
async function describe(holder, everyone) {
  const [rights, inline, policies, groups] = await Promise.all([
    rightsOf(holder),
    inlineNames(holder),
    attached(holder),
    holder.kind === 'User' ? all('ListGroupsForUser', named(holder), 'Groups') : [],
  ]);
  const isDisabled = holder.kind === 'User' && inline.includes(DISABLED);
  const names = inline.filter(it => !isDisabled || it !== DISABLED);
  const access = await accessFor(everyone, rights, isDisabled);
  const permissions =
    visible(
      [
        ...[...rights].map(([place, { right }]) => `${right}s ${place}${remarkOn(access, holder, place, right)}`),
        ...bucketPoliciesOf(access, holder),
        ...[...names.filter(it => it !== BUCKETS || !rights.size), ...policies.map(it => text(it, 'PolicyName'))].map(
          it => `policy ${it}`,
        ),
        ...groups.map(it => `group ${text(it, 'GroupName')}`),
      ].join(', '),
    ) || 'only what buckets grant';
  return isDisabled ? html`<span class="badge risk">disabled</span> ${permissions}` : permissions;
}

/** @param {Admin.KeyDetails[]} own */
function lastUse(own) {
  const last = own
    .flatMap(it => it.last_used_at ?? [])
    .sort()
    .at(-1);
  return last ? `used ${moment(last)}` : 'no known use';
}

/**
 * @param {Kind} kind
 * @param {import('./iam.js').Listing} listing
 * @param {(name: string) => unknown} permissions
 * @param {Admin.KeyDetails[]} [uses]
 */
function list(kind, listing, permissions, uses) {
  const noun = kind.toLowerCase();
  const { items, more } = listing;
  const title = items.length ? `${more ? 'More than ' : ''}${count(items.length, noun)}` : `There are no ${noun}s yet.`;

  /** @param {Element} item */
  const row = item => html`<tr>
    <td>${linkTo({ kind, name: text(item, `${kind}Name`) })}</td>
    <td>${permissions(text(item, `${kind}Name`))}</td>
    <td class="soft">${uses ? lastUse(uses.filter(it => it.user === text(item, 'UserName'))) : moment(text(item, 'CreateDate'))}</td>
  </tr>`;
  /** @param {SubmitEvent} event */
  const find = event => location.assign(address(kind, submitted(event).name.trim()));
  return html`<header class="head"><h2>${title}</h2>
      ${kind === 'Role' ? nothing : html`<button class="main" @click=${() => add(kind)}>Add a ${noun}</button>`}</header>
    <p class="soft notice">${PURPOSE[kind]}</p>
    ${
      more
        ? html`<form class="tools narrow" @submit=${find}>
      <input name="name" aria-label="Exact name" placeholder="Exact name" required autocomplete="off" spellcheck="false">
      <button>Open</button></form>`
        : nothing
    }
    ${
      items.length
        ? html`<table class="list holders stacked">
      <thead><tr><th>Name</th><th>Permissions</th><th>${uses ? 'Last use' : 'Created'}</th></tr></thead>
      <tbody>${items.map(row)}</tbody></table>`
        : nothing
    }
    ${showMore(listing)}`;
}

/** @param {Kind} kind */
export function add(kind) {
  const noun = kind.toLowerCase();
  const getsKey = kind === 'User' && !whyNoKeys();
  const keyNote = getsKey ? 'The user gets a key, which is shown once.' : `The user gets no key. ${whyNoKeys()}`;
  const places = new PlaceFields();
  const seen = { warnings: [] };
  ask({
    title: `Add a ${noun}`,
    body: () => html`${field('name', 'Name', { example: kind === 'User' ? 'loki' : 'staff' })}
      ${places.several('write', 'May read and write these buckets or folders, one per line', 'logs\nhome/ann/')}
      ${places.several('read', 'May only read these', 'assets')}
      ${kind === 'User' ? html`<p class="soft small">${keyNote}</p>` : nothing}${warningsView(seen.warnings)}`,
    action: `Add the ${noun}`,
    command: (/** @type {Fields} */ { name, read, write }) =>
      kind === 'User'
        ? command(
            'kvfs user add',
            name || 'NAME',
            ...linesOf(write).map(it => flag('--write', it)),
            ...linesOf(read).map(it => flag('--read', it)),
          )
        : [
            iamCommand('CreateGroup', { GroupName: name || 'NAME' }),
            (read || write) && inlineCommand({ kind, name: name || 'NAME' }, BUCKETS),
          ],
    run: (/** @type {Fields} */ fields) => create({ kind, name: fields.name.trim() }, fields, getsKey, seen),
  });
}

/**
 * @param {import('./iam.js').Holder} holder
 * @param {Fields} fields
 * @param {boolean} getsKey
 * @param {{ warnings: string[] }} seen The warnings that the dialog shows.
 */
async function create(holder, fields, getsKey, seen) {
  // Plan the permissions first, so that a mistake leaves no half-made user.
  const places = ['read', 'write'].flatMap(right => linesOf(fields[right]).map(place => [place, right]));
  const change = { ...holder, grant: Object.fromEntries(places) };
  const planned = places.length ? await planOf(PERMISSIONS, change, null) : undefined;
  const warnings = planned?.warnings ?? [];
  if (warnings.some(it => !seen.warnings.includes(it))) {
    seen.warnings = warnings;
    throw new Error('Read the warning, and confirm again.');
  }
  await call(`Create${holder.kind}`, named(holder));

  const complete = async () => {
    if (planned) await apply(PERMISSIONS, change, planned.fingerprint);
    return getsKey ? createKey(holder.name) : undefined;
  };
  const key = await orUndo(complete, () => removeHolder(holder), `${holder.name} was added, but is not complete.`);
  // The address changes first, because that closes the dialogs of the previous page.
  location.assign(address(holder.kind, holder.name));
  if (key) keys.show(holder.name, key.id, key.secret);
}
