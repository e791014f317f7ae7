// The page of a user, group or role. It leaves out what the caller's policies do not allow to list.
import { html, nothing } from './view.js';
import { isSelf } from './caller.js';
import { checkForm } from './check.js';
import { address, askToChange, button, linkTo, progress, row, section, showMore, suggesting } from './controls.js';
import { ask } from './dialog.js';
import { accessFor, effectiveView, readAccess } from './effective.js';
import {
  attached,
  call,
  DISABLED,
  documentIn,
  firstPage,
  ifAllowed,
  inlineNames,
  keysOf,
  named,
  removeHolder,
  setInline,
} from './iam.js';
import { command, iamCommand } from './names.js';
import { bucketsView, indented, policiesView } from './policies.js';
import { text } from './requests.js';
import { rightsOf } from './rights.js';
import { attempt } from './state.js';
import { keysView } from './user-keys.js';

/** @typedef {import('./iam.js').Holder} Holder */
/** @typedef {import('./iam.js').Listing} Listing */

/** The text of the policy that disables a user. */
const DENY_ALL = '{"Statement":[{"Action":"*","Effect":"Deny","Resource":"*"}],"Version":"2012-10-17"}';

/**
 * Fetches everything about a holder, and returns a function that draws its page.
 * @param {Holder} holder
 */
export async function load(holder) {
  const { kind, name } = holder;
  const [described, rights, policies, inline, memberships, keys, everyone] = await Promise.all([
    ifAllowed(call(`Get${kind}`, named(holder))),
    ifAllowed(rightsOf(holder)),
    ifAllowed(attached(holder)),
    ifAllowed(inlineNames(holder)),
    kind === 'Role' ? undefined : ifAllowed(firstPage(...membershipList(holder))),
    kind === 'User' ? ifAllowed(keysOf(name)) : undefined,
    readAccess(),
  ]);
  if (!(described || policies || inline || memberships || keys)) {
    throw new Error(`No policy allows you to see the ${kind.toLowerCase()} ${name}.`);
  }

  const isDisabled = kind === 'User' && Boolean(inline?.includes(DISABLED));
  const names = inline?.filter(it => !isDisabled || it !== DISABLED);
  const access = await accessFor(everyone, rights, isDisabled);
  const own = described?.querySelector(`:scope > ${kind}`);
  const check = kind !== 'Group' && (policies || names) ? checkForm(holder) : undefined;
  /** The commands without which IAM refuses to remove a group. */
  const emptying = () => [
    ...(memberships?.items.map(it => command('kvfs user detach', text(it, 'UserName'), '--group', name)) ?? []),
    ...(names?.map(PolicyName => iamCommand('DeleteGroupPolicy', { ...named(holder), PolicyName })) ?? []),
    ...(policies?.map(it => iamCommand('DetachGroupPolicy', { ...named(holder), PolicyArn: text(it, 'PolicyArn') })) ??
      []),
  ];
  return () => html`<header class="head holder">
      <div><h2>${name}</h2>${own ? html`<code class="soft">${text(own, 'Arn')}</code>` : nothing}</div>
      <p class="several">
        ${kind === 'User' && inline ? switchButton(holder, isDisabled) : nothing}
        ${kind === 'Group' ? nothing : html`<button @click=${() => revoke(holder)}>Revoke sessions</button>`}
        ${kind === 'Role' || isSelf(holder) ? nothing : html`<button class="risk" @click=${() => askToRemove(holder, emptying())}>Remove ${name}</button>`}</p>
    </header>
    ${isDisabled ? html`<p class="banner">This user is disabled. All its requests are refused, whatever its permissions are.</p>` : nothing}
    <div class="browser">
      <div>${bucketsView(holder, access, rights)}${effectiveView(access, holder)}
        ${membershipsView(holder, memberships)}${policiesView(holder, policies, names)}
        ${keysView(name, keys)}${kind === 'Role' && own ? trustView(own) : nothing}</div>
      ${check ? html`<aside>${check()}</aside>` : nothing}
    </div>`;
}

/**
 * Returns the arguments that list the groups of a user, or the members of a group.
 * @param {Holder} holder
 * @returns {[string, import('./iam.js').Parameters, string]}
 */
const membershipList = holder =>
  holder.kind === 'User' ? ['ListGroupsForUser', named(holder), 'Groups'] : ['GetGroup', named(holder), 'Users'];

/**
 * Returns the kind on the other side of a membership.
 * @param {Holder} holder
 */
const otherKind = holder => (holder.kind === 'User' ? 'Group' : 'User');

/**
 * @param {Holder} holder
 * @param {Listing} [listing]
 */
function membershipsView(holder, listing) {
  const kind = otherKind(holder);
  const isUser = holder.kind === 'User';
  const title = isUser ? 'Add to a group' : 'Add a member';

  const add = async () => {
    const known = await ifAllowed(firstPage(`List${kind}s`, {}, `${kind}s`));
    askToChange({
      title,
      body: suggesting('name', kind, known?.items.map(it => text(it, `${kind}Name`)) ?? []),
      action: 'Add',
      command: fields =>
        iamCommand('AddUserToGroup', { ...named(holder), ...named({ kind, name: fields.name || 'NAME' }) }),
      run: fields => call('AddUserToGroup', { ...named(holder), ...named({ kind, name: fields.name.trim() }) }),
    });
  };
  /** @param {string} name */
  const remove = name => {
    const pair = { ...named(holder), ...named({ kind, name }) };
    askToChange({
      title: `Remove ${pair.UserName} from the group ${pair.GroupName}?`,
      body: html`<p>The policies of the group no longer apply to this user.</p>`,
      action: 'Remove from the group',
      command: command('kvfs user detach', pair.UserName, '--group', pair.GroupName),
      run: () => call('RemoveUserFromGroup', pair),
    });
  };
  const names = listing?.items.map(it => text(it, `${kind}Name`));
  return section({
    title: isUser ? 'Groups' : 'Members',
    buttons: [button(title, '', () => attempt(progress, add))],
    rows: names?.map(name =>
      row(
        linkTo({ kind, name }),
        '',
        button('Remove', name, () => remove(name)),
      ),
    ),
    empty: isUser ? 'It is in no group.' : 'It has no members.',
    after: listing && showMore(listing),
  });
}

/** @param {Element} role */
const trustView = role => html`<section><header><h2>Who can assume it</h2></header>
  <pre tabindex="0">${indented(documentIn(role, 'AssumeRolePolicyDocument'))}</pre></section>`;

/** @type {(user: Holder, isDisabled: boolean) => unknown} Whoever disabled their own user would be locked out. */
function switchButton(user, isDisabled) {
  if (isSelf(user)) return nothing;
  const verb = isDisabled ? 'Enable' : 'Disable';
  const open = () =>
    askToChange({
      title: `${verb} ${user.name}?`,
      body: isDisabled
        ? html`<p>Its permissions apply again. A key that was disabled by itself stays disabled.</p>`
        : html`<p>Its sessions end, and its keys are refused until you enable it. It keeps its keys and permissions.</p>`,
      action: `${verb} the user`,
      command: command('kvfs user', verb.toLowerCase(), user.name),
      run: () => setInline(user, DISABLED, isDisabled ? undefined : DENY_ALL),
    });
  return html`<button @click=${open}>${verb} ${user.name}</button>`;
}

/** @param {Holder} holder */
const revoke = holder =>
  askToChange({
    title: `Revoke the sessions of ${holder.name}?`,
    body:
      holder.kind === 'User'
        ? html`<p>The temporary credentials, console sessions and console links of this user stop working.
        Its access keys stay valid.</p>`
        : html`<p>All temporary credentials of this role stop working. Those whom it trusts can sign in again.</p>`,
    action: 'Revoke the sessions',
    command: command('kvfs user revoke', holder.kind === 'Role' && '--role', holder.name),
    run: () => call(`Revoke${holder.kind}Sessions`, named(holder)),
  });

/** @type {(holder: Holder, emptying: string[]) => void} */
const askToRemove = (holder, emptying) =>
  ask({
    title: `Remove ${holder.name}?`,
    body:
      holder.kind === 'User'
        ? html`<p>Its keys and inline policies are removed too. Its files belong to the account, and stay.</p>`
        : html`<p>Its inline policies are removed too. Its members stay, without the policies of this group.</p>`,
    action: `Remove the ${holder.kind.toLowerCase()}`,
    command:
      holder.kind === 'User'
        ? command('kvfs user remove', holder.name)
        : [...emptying, iamCommand('DeleteGroup', named(holder))],
    run: async () => {
      await removeHolder(holder);
      location.assign(address(holder.kind));
    },
  });
