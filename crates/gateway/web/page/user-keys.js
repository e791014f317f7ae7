// The access keys of a user.
import { html, nothing } from './view.js';
import { isTemporary } from './caller.js';
import { askToChange, button, change, row, section } from './controls.js';
import { call } from './iam.js';
import { show } from './keys.js';
import { text } from './requests.js';
import { moment } from './text.js';

/** Returns why this page cannot create keys, or `undefined` if it can. */
export function whyNoKeys() {
  if (isTemporary()) return 'A session from single sign-on cannot create keys. Sign in with a key, or run “kvfs user key”.';
  if (!isSecureContext) return 'Its secret would be sent without encryption. Run “kvfs user key”, or set up TLS.';
  return undefined;
}

/**
 * Creates a key, and shows its secret.
 * @param {string} UserName
 */
export async function createKey(UserName) {
  const [key] = (await call('CreateAccessKey', { UserName })).getElementsByTagName('AccessKey');
  show(UserName, text(key, 'AccessKeyId'), text(key, 'SecretAccessKey'));
}

/**
 * @param {string} UserName
 * @param {Element[]} [keys]
 */
export function keysView(UserName, keys) {
  /** @param {string} AccessKeyId */
  const remove = AccessKeyId => askToChange({
    title: `Remove the key ${AccessKeyId}?`,
    body: html`<p>Programs that use it are refused from now on. This cannot be undone.</p>`,
    action: 'Remove the key',
    run: () => call('DeleteAccessKey', { UserName, AccessKeyId }),
  });

  /** @param {Element} key */
  const keyRow = key => {
    const AccessKeyId = text(key, 'AccessKeyId');
    const isActive = text(key, 'Status') === 'Active';
    const toggle = () => call('UpdateAccessKey', { UserName, AccessKeyId, Status: isActive ? 'Inactive' : 'Active' });
    return row(
      html`<code>${AccessKeyId}</code> ${isActive ? nothing : html`<span class="risk small">disabled</span>`}`,
      moment(text(key, 'CreateDate')),
      button(isActive ? 'Disable' : 'Enable', AccessKeyId, () => change(toggle)),
      button('Remove', AccessKeyId, () => remove(AccessKeyId)),
    );
  };
  const obstacle = whyNoKeys();
  return section({
    title: 'Access keys',
    buttons: obstacle ? [] : [button('Create a key', '', () => change(() => createKey(UserName)))],
    rows: keys?.map(keyRow),
    empty: 'It has no key.',
    after: obstacle ? html`<p class="soft small">${obstacle}</p>` : nothing,
  });
}
