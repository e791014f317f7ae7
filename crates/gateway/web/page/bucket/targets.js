// The targets of the store: the webhooks, message brokers and other sites that the rules of all buckets can name.
//
// The server validates and tests a target, with the same request that `kvfs target add` sends.
import { html } from '../view.js';
import { may } from '../caller.js';
import { askToChange } from '../controls.js';
import { ask, field } from '../dialog.js';
import { command, flag } from '../names.js';
import { admin, query } from '../requests.js';
import { sentence } from '../text.js';
import { alert, named, quiet, setting, when } from '../widgets.js';

/** @param {Admin.Target} target Returns whether it gets copies of files, and not events. */
export const isSite = ({ url }) => url.startsWith('s3+');

/** @param {string} url Returns whether a URL has a user or a password, which the server refuses. */
const hasLogin = url => /^[^/]*\/\/[^/?]*@|^(kafka|amqp).*@/i.test(url);

/** @type {(name: string, url: string, ...flags: string[][]) => string} Returns the command that stores a target. */
export const targetCommand = (name, url, ...flags) =>
  command('kvfs target add', name || 'NAME', !url || hasLogin(url) ? 'URL' : url, ...flags);

/** @param {string} label */
export const secretField = label => html`<label class="field"><span>${label}</span>
  <input name="token" type="password" autocomplete="new-password"></label>`;

/** @param {Admin.Target} [target] Returns its address for the row of a rule, if the caller may know the target. */
export const addressView = target => target && html`<p class="soft small">${named(target.url)}</p>`;

/** @type {(target: Admin.Target, token: string) => Promise<Admin.TargetCheck>} Tests a target, and changes nothing. */
export const checkTarget = (target, token) =>
  admin('POST', 'targets/check?contact=true', { target, token: token || undefined });

/** @type {(target: Admin.Target, token: string) => Promise<unknown>} */
export const storeTarget = (target, token) => admin('POST', 'targets', { target, token: token || undefined });

/** @param {string} name */
export const removeTarget = name => admin('DELETE', `targets?${query({ name })}`);

/** @type {(name: string, check: Admin.TargetCheck) => void} Says so if a stored target has failed its test. */
export function reportTest(name, { problem }) {
  if (!problem) return;
  ask({
    title: `The target ${name} is saved, but its test has failed`,
    body: html`${alert(sentence(problem))}<p>If its address is wrong, change it under “Targets”.</p>`,
  });
}

/** @param {Admin.Target[]} [targets] Absent if the caller may not list them. */
export function targetsView(targets) {
  /** @param {Admin.Target} target */
  const item = target => html`<li><strong>${target.name}</strong>${addressView(target)}
    <p class="small">For the buckets of ${target.accounts.includes('*') ? 'all accounts' : named(target.accounts.join(', '))}.</p>
    ${when(
      may('root'),
      () => html`${quiet('Change', () => edit(target), `Change the target ${target.name}`)}
        ${quiet('Remove', () => remove(target), `Remove the target ${target.name}`)}`,
    )}</li>`;
  return when(targets?.length, () => setting('Targets', html`<ul class="rules">${targets?.map(item)}</ul>`));
}

/** @param {Admin.Target} shown */
function edit(shown) {
  const { name } = shown;
  const secret = isSite(shown) ? 'access key' : 'token';
  askToChange({
    title: `Change the target ${name}`,
    body: html`<p>This applies to all buckets whose rules name it. What waits for it goes to the new address.</p>
      ${field('url', 'Address', { value: shown.url })}
      ${secretField(isSite(shown) ? 'Its access key, as ID:SECRET' : 'Its token, or USER:PASSWORD for a broker')}
      <p class="soft small">A stored ${secret} is never sent to a new address, so enter it again.</p>`,
    action: 'Save',
    isEdit: true,
    command: ({ url, token }) =>
      targetCommand(name, url, isSite(shown) ? ['--key-file', 'FILE'] : flag('--token-file', token && 'FILE')),
    run: async ({ url, token }, changed) => {
      /** @type {Admin.Target[]} */
      const all = await admin('GET', 'targets');
      const current = all.find(it => it.name === name);
      if (!current) throw new Error('Somebody has removed this target. Nothing was saved.');
      const target = changed.has('url') ? { ...current, url: url.trim() } : current;
      const check = await checkTarget(target, token);
      if (!token && !check.has_same_token) {
        throw new Error(`The target ${name} has a stored ${secret}, so enter it again. Nothing was saved.`);
      }
      await storeTarget(target, token);
      reportTest(name, check);
    },
  });
}

/** @param {Admin.Target} target */
const remove = target =>
  askToChange({
    title: `Remove the target ${target.name}?`,
    body: isSite(target)
      ? html`<p>Its access key is removed too. The other site keeps its files.</p>`
      : html`<p>If a rule of any bucket still names it, the events of that rule wait until it is added again.</p>`,
    action: 'Remove the target',
    command: command('kvfs target remove', target.name),
    run: () => removeTarget(target.name),
  });
