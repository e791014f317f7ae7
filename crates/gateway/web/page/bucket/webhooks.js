// The rules by which a bucket sends events to webhooks and message brokers.
import { html, nothing } from '../view.js';
import { get } from '../api.js';
import { may } from '../caller.js';
import { askToChange, suggesting } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, flag } from '../names.js';
import { admin, text } from '../requests.js';
import { named, quiet, select, setting, when } from '../widgets.js';
import { tag, textsOf } from '../xml.js';
import { can } from './place.js';
import { changeRules, readRules } from './rule-list.js';

/** @typedef {import('./place.js').Place} Place */

/** @type {Record<string, string>} */
const EVENTS = { put: 's3:ObjectCreated:*', delete: 's3:ObjectRemoved:*' };

/** @param {Place} place */
export async function load(place) {
  const { bucket } = place;
  const rules = can(place, 'GetBucketNotification') && (await ifAllowed(readRules(bucket, 'notification')));
  if (!rules) return nothing;
  const targets = may('operate')
    ? (await get('targets')).filter(it => !it.url.startsWith('s3+')).map(it => it.name)
    : [];
  const mayChange = can(place, 'PutBucketNotification');

  /** @param {Element} rule */
  function item(rule) {
    const target = targetOf(rule);
    const filters = [...rule.querySelectorAll('FilterRule')].map(it => `${text(it, 'Name')} “${text(it, 'Value')}”`);
    const remove = () =>
      askToChange({
        title: `Stop sending these events to ${target}?`,
        body: html`<p>If this is its last rule, pending events are discarded.</p>`,
        action: 'Remove the rule',
        command: command('kvfs bucket notify', bucket, flag('--remove', text(rule, 'Id') || target)),
        run: () => changeRules(bucket, 'notification', { remove: rule }),
      });
    return html`<li><strong>${target}</strong><p class="small">${named([...textsOf(rule, 'Event'), ...filters].join(', '))}</p>
      ${when(mayChange, () => quiet('Remove', remove, `Remove the rule for ${target}`))}</li>`;
  }
  return setting(
    'Event notifications',
    rules.length ? html`<ul class="rules">${rules.map(item)}</ul>` : html`<p>No events are sent.</p>`,
    when(mayChange, () => quiet('Add a webhook or broker', () => add(place, targets, rules))),
  );
}

/**
 * Returns the name in a rule's ARN. MinIO's `arn:minio:sqs::ID:KIND` names `KIND-ID`, except for a webhook.
 * @param {Element} rule
 */
function targetOf(rule) {
  const [, partition, , , id, last] = text(rule, 'Queue').split(':');
  if (partition !== 'minio') return last;
  return last === 'webhook' ? id : `${last}-${id}`;
}

/** @param {string} url Returns whether a URL has a user or a password, which the server refuses. */
const hasLogin = url => /^[^/]*\/\/[^/?]*@|^(kafka|amqp).*@/i.test(url);

/** Returns the fields with which an administrator registers a target. */
const newTarget = () => html`
  ${field('url', 'Its address, if it is new', { example: 'https://app.example.org/hook', isOptional: true })}
  <p class="soft small">A broker has an address such as <code>kafka://HOST:9092/TOPIC</code> or
    <code>amqp://HOST?exchange=s3&amp;routing-key=new</code>. For TLS, write <code>kafka+tls</code> or <code>amqps</code>.</p>
  <label class="field"><span>Its token, or USER:PASSWORD for a broker</span>
    <input name="token" type="password" autocomplete="new-password"></label>`;

/**
 * Registers the target of the dialog, unless the store has it already.
 * @type {(fields: import('../controls.js').Fields, owner: string) => Promise<void>}
 */
async function register({ target: name, url, token }, owner) {
  if (!url && token)
    throw new Error('A token is stored only with a new address. Enter the address, or clear the token.');
  if (!url) return;
  const known = (await get('targets')).find(it => it.name === name);
  if (known && known.url !== url)
    throw new Error(`${name} exists with another address. Clear the address, or choose another name.`);
  if (known && token) throw new Error(`${name} exists already. Clear the token, or change it with kvfs target add.`);
  if (!known) await admin('POST', 'targets', { target: { name, url, accounts: [owner] }, token: token || undefined });
}

/**
 * Returns the events for the command, which replaces a rule with the same target and filters.
 * @type {(rules: Element[], fields: import('../controls.js').Fields) => string}
 */
function eventsFor(rules, fields) {
  const same = rules.find(
    rule =>
      targetOf(rule) === fields.target &&
      ['prefix', 'suffix'].every(name => {
        const filter = [...rule.querySelectorAll('FilterRule')].find(it => text(it, 'Name').toLowerCase() === name);
        return (filter ? text(filter, 'Value') : '') === fields[name];
      }),
  );
  return [...textsOf(same, 'Event'), fields.events].join(',');
}

/** @type {(place: Place, targets: string[], rules: Element[]) => void} */
const add = ({ bucket, summary }, targets, rules) =>
  askToChange({
    title: 'Send events to a webhook or broker',
    body: html`${suggesting('target', 'Name of the target', targets)}
    ${
      may('root')
        ? newTarget()
        : html`<p class="soft small">An administrator registers targets with <code>kvfs target add</code>.</p>`
    }
    ${select('events', 'Events', { 'put,delete': 'Writes and deletes', put: 'Writes', delete: 'Deletes' })}
    <div class="pair">${field('prefix', 'Names that begin with', { isOptional: true })}
      ${field('suffix', 'Names that end with', { isOptional: true })}</div>`,
    action: 'Add',
    command: it => [
      it.url &&
        command(
          'kvfs target add',
          it.target || 'NAME',
          hasLogin(it.url) ? 'URL' : it.url,
          '--account',
          summary.owner,
          flag('--token-file', it.token && 'FILE'),
        ),
      command(
        'kvfs bucket notify',
        bucket,
        '--target',
        it.target || 'NAME',
        '--events',
        eventsFor(rules, it),
        flag('--prefix', it.prefix),
        flag('--suffix', it.suffix),
      ),
    ],
    run: async it => {
      await register(it, summary.owner);
      const filters = ['prefix', 'suffix']
        .filter(name => it[name])
        .map(name => tag('FilterRule', [tag('Name', name), tag('Value', it[name])]));
      await changeRules(bucket, 'notification', {
        add: tag('QueueConfiguration', [
          tag('Queue', `arn:kvfs:sqs:::${it.target}`),
          ...it.events.split(',').map(name => tag('Event', EVENTS[name])),
          filters.length ? tag('Filter', [tag('S3Key', filters)]) : '',
        ]),
      });
    },
  });
