// The rules that replicate a bucket to other sites, with their lag and their failed objects.
import { html, nothing } from '../view.js';
import { send } from '../api.js';
import { askToChange, suggesting } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, flag } from '../names.js';
import { text } from '../requests.js';
import { count, span } from '../text.js';
import { named, prose, quiet, setting, when } from '../widgets.js';
import { sourceOf, tag } from '../xml.js';
import { can } from './place.js';
import { changeRules, readRules } from './rule-list.js';
import { addressView, isSite } from './targets.js';

/**
 * @typedef {object} Progress See `RuleReport` in crates/gateway/s3-wire/src/settings/replication.rs.
 * @property {string} target
 * @property {string[]} prefixes
 * @property {string | null} [destination]
 * @property {{ message: string }[]} [warnings]
 * @property {boolean} skips_markers
 * @property {boolean} deletes_versions
 * @property {boolean | null} has_versions
 * @property {boolean} is_comparing
 * @property {number} waiting
 * @property {number} lag_seconds
 * @property {string | null} problem
 * @property {number} failed
 * @property {{ key: string, reason: string }[]} failures
 */

const SHOWN_FAILURES = 5;

/**
 * The warnings with which the server has stored the last new rule. The next view of the settings shows them once.
 * @type {{ bucket: string, target: string, messages: string[] } | undefined}
 */
let added;

/**
 * @param {import('./place.js').Place} place
 * @param {Admin.Target[]} [targets] Absent if the caller may not list them.
 */
export async function load(place, targets) {
  const { bucket } = place;
  const response =
    can(place, 'GetReplicationConfiguration') &&
    (await ifAllowed(send('GET', bucket, '', { parameters: { 'replication-status': '' } })));
  if (!response) return nothing;
  /** @type {Progress[]} */
  const rules = JSON.parse(response.responseText).rules;
  const sites = targets?.filter(isSite).map(it => it.name) ?? [];
  const mayChange = can(place, 'PutReplicationConfiguration');

  const fresh = added?.bucket === bucket ? added : undefined;
  added = undefined;
  /** @param {Progress} rule */
  const warningsOf = rule => [
    ...new Set([
      ...(fresh?.target === rule.target ? fresh.messages : []),
      ...(rule.warnings ?? []).map(warning => warning.message),
    ]),
  ];

  const items = rules.map(
    rule => html`<li><strong>${rule.target}</strong>${addressView(targets?.find(it => it.name === rule.target))}
    <p class="small">${named(describe(rule))}</p>
    ${warningsOf(rule).map(message => html`<p class="risk small">Warning: ${prose(message)}</p>`)}
    ${when(rule.problem, () => html`<p class="risk small">Interrupted: ${prose(rule.problem ?? '')}</p>`)}
    ${rule.failures.slice(0, SHOWN_FAILURES).map(it => html`<p class="risk small">${named(it.key)}: ${prose(it.reason)}</p>`)}
    ${when(mayChange, () => quiet('Remove', () => remove(bucket, rule.target), `Stop replicating to ${rule.target}`))}</li>`,
  );
  return setting(
    'Replication',
    rules.length ? html`<ul class="rules">${items}</ul>` : html`<p>The bucket is not copied to another site.</p>`,
    when(mayChange, () => quiet('Add a site', () => add(bucket, sites, rules))),
  );
}

/** @param {Progress} rule */
function describe(rule) {
  const isUpToDate = !rule.is_comparing && !rule.waiting && !rule.failed && !rule.problem;
  return [
    isUpToDate && 'Up to date.',
    rule.is_comparing && 'The existing files are not all copied yet.',
    rule.waiting && `Behind by ${count(rule.waiting, 'change')} and ${span(rule.lag_seconds)}.`,
    rule.failed && `${count(rule.failed, 'file')} could not be copied.`,
    rule.destination && `The copies go to the bucket ${rule.destination}.`,
    rule.prefixes[0] && `Only names that begin with “${rule.prefixes.join('” or “')}” are copied.`,
    rule.skips_markers && 'Delete markers are not sent.',
    rule.has_versions === false && 'The target gets no old versions.',
    rule.deletes_versions && 'Permanent deletes are passed on.',
  ]
    .filter(Boolean)
    .join(' ');
}

/** @param {Element} rule Returns the name in its ARN. In the form of MinIO, a bucket follows that name. */
const targetOf = rule => text(rule, 'Destination > Bucket').split(':').slice(4).find(Boolean)?.split('/')[0];

/** @type {(bucket: string, target: string) => void} */
const remove = (bucket, target) =>
  askToChange({
    title: `Stop replicating to ${target}?`,
    body: html`<p>The target keeps its files, but does not get the changes that still wait.</p>`,
    action: 'Remove the rule',
    command: command('kvfs bucket replicate', bucket, '--to', target, '--off'),
    run: async () => {
      const rules = (await readRules(bucket, 'replication')).filter(rule => targetOf(rule) === target);
      if (!rules.length) throw new Error('Somebody has already removed this rule. Nothing was saved.');
      await changeRules(bucket, 'replication', { remove: rules });
    },
  });

/** @type {(bucket: string, targets: string[], rules: Progress[]) => void} */
const add = (bucket, targets, rules) =>
  askToChange({
    title: `Replicate ${bucket} to another site`,
    body: html`<p>The existing files are copied too. The bucket must keep versions.
    To copy another folder to the same site, add that site again.</p>
    ${suggesting('target', 'Name of the target', targets)}
    <p class="soft small">An administrator registers the other site and its key with <code>kvfs target add</code>.</p>
    ${field('prefix', 'Names that begin with', { isOptional: true })}`,
    action: 'Add',
    command: ({ target, prefix }) => {
      const old = rules.find(rule => rule.target === target);
      const prefixes = [...(old?.prefixes ?? []), prefix];
      const flags = old && prefixes.includes('') ? ['--prefix='] : prefixes.flatMap(each => flag('--prefix', each));
      return command(
        'kvfs bucket replicate',
        bucket,
        '--to',
        target || 'NAME',
        flags,
        old?.deletes_versions ? ['--delete-versions'] : [],
      );
    },
    run: async ({ target, prefix }) => {
      // The rules for one target must agree in their destination, and in their treatment of deletes and tags.
      const old = (await readRules(bucket, 'replication')).find(rule => targetOf(rule) === target);
      const shared = old?.querySelectorAll(
        ':scope > :is(Destination, DeleteMarkerReplication, DeleteReplication, TagReplication)',
      );
      const response = await changeRules(bucket, 'replication', {
        add: tag('Rule', [
          tag('Status', 'Enabled'),
          tag('Filter', [tag('Prefix', prefix)]),
          ...(shared ? [...shared].map(sourceOf) : [tag('Destination', [tag('Bucket', `arn:kvfs:s3:::${target}`)])]),
        ]),
      });
      const messages = response.getResponseHeader('x-kvfs-warning')?.split(', ').map(decodeURIComponent) ?? [];
      added = { bucket, target: target.split('/')[0], messages };
    },
  });
