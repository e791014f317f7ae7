// The access keys of a user.
import { html, nothing } from './view.js';
import { caller, carriesSecrets, isTemporary } from './caller.js';
import { afterDays, askToChange, button, change, row, section } from './controls.js';
import { field } from './dialog.js';
import { call } from './iam.js';
import { expiry, sessionNote, show } from './keys.js';
import { command, flag } from './names.js';
import { text } from './requests.js';
import { moment } from './text.js';
import { named } from './widgets.js';

/** Returns why this page cannot create keys, or `undefined` if it can. */
export function whyNoKeys() {
  if (isTemporary())
    return 'A session from single sign-on cannot create keys. Sign in with a key, or run “kvfs user key”.';
  if (!carriesSecrets()) return 'Its secret would be sent without encryption. Run “kvfs user key”, or set up TLS.';
  return undefined;
}

/**
 * Creates a key, and returns it with its secret.
 * @param {string} UserName
 * @param {import('./iam.js').Parameters} [more]
 */
export async function createKey(UserName, more) {
  const [key] = (await call('CreateAccessKey', { UserName, ...more })).getElementsByTagName('AccessKey');
  return { id: text(key, 'AccessKeyId'), secret: text(key, 'SecretAccessKey') };
}

/**
 * @param {string} UserName
 * @param {Element[]} [keys]
 */
export function keysView(UserName, keys) {
  /** @param {string} AccessKeyId */
  const remove = AccessKeyId =>
    askToChange({
      title: `Remove the key ${AccessKeyId}?`,
      body: html`<p>Programs that use it are refused from now on. This cannot be undone.</p>`,
      action: 'Remove the key',
      command: command('kvfs user key', UserName, '--remove', AccessKeyId),
      run: () => call('DeleteAccessKey', { UserName, AccessKeyId }),
    });

  /** @param {Element} key */
  const keyRow = key => {
    const AccessKeyId = text(key, 'AccessKeyId');
    const isActive = text(key, 'Status') === 'Active';
    const toggle = () => call('UpdateAccessKey', { UserName, AccessKeyId, Status: isActive ? 'Inactive' : 'Active' });
    return row(
      html`<code>${AccessKeyId}</code> ${isActive ? nothing : html`<span class="risk small">disabled</span>`}`,
      html`${named(text(key, 'Description'))}<span class="note small">created ${moment(text(key, 'CreateDate'))}</span>
        ${expiry(text(key, 'KvfsExpires'))}`,
      AccessKeyId === caller().access_key
        ? sessionNote()
        : [
            button(isActive ? 'Disable' : 'Enable', AccessKeyId, () => change(toggle)),
            button('Remove', AccessKeyId, () => remove(AccessKeyId)),
          ],
    );
  };
  const create = () =>
    askToChange({
      title: `Create a key for ${UserName}`,
      body: html`${field('description', 'What it is for', { example: 'nightly backup', isOptional: true })}
      ${field('days', 'It expires after (days)', { example: 'never', isOptional: true })}`,
      action: 'Create',
      command: ({ description, days }) =>
        command('kvfs user key', UserName, flag('--description', description), flag('--expires', days && `${days}d`)),
      run: async ({ description, days }) => {
        const { id, secret } = await createKey(UserName, {
          ...(description ? { Description: description } : {}),
          ...(days ? { KvfsExpires: afterDays(days) } : {}),
        });
        show(UserName, id, secret);
      },
    });
  const obstacle = whyNoKeys();
  return section({
    title: 'Access keys',
    buttons: obstacle ? [] : [button('Create a key', '', create)],
    rows: keys?.map(keyRow),
    empty: 'It has no key.',
    after: obstacle ? html`<p class="soft small">${obstacle}</p>` : nothing,
  });
}
