// The CORS rules of a bucket: which other sites may send requests to it from a browser.
import { html, nothing } from '../view.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, flag, visible } from '../names.js';
import { quiet, select, setting, when } from '../widgets.js';
import { jsonOf, parseXml, sourceOf, tag, textsOf } from '../xml.js';
import { can } from './place.js';
import { changeRules, readRules } from './rule-list.js';

/** @param {import('./place.js').Place} place */
export async function load(place) {
  const { bucket, summary } = place;
  if (!can(place, 'GetBucketCORS')) return nothing;
  // S3 responds with an error if there is no rule, and such errors would crowd the trace.
  const rules = summary.cors_rules === 0 ? [] : await ifAllowed(readRules(bucket, 'cors'));
  if (!rules) return nothing;
  const mayChange = can(place, 'PutBucketCORS');

  /** @param {Element} rule */
  function item(rule) {
    const origins = textsOf(rule, 'AllowedOrigin');
    const names = visible(origins.join(', '));
    const remove = () =>
      askToChange({
        title: `Remove the rule for ${names}?`,
        body: html`<p>Browsers then block the requests of these pages, unless another rule allows them.</p>`,
        action: 'Remove the rule',
        command: commandFor(
          bucket,
          origins,
          [...(rule.parentElement?.children ?? [])].filter(it => it !== rule),
          origins.flatMap(it => flag('--remove', it)),
        ),
        run: () => changeRules(bucket, 'cors', { remove: rule }),
      });
    return html`<li><strong>${names}</strong><p class="small">${textsOf(rule, 'AllowedMethod').join(', ')}</p>
      ${when(mayChange, () => quiet('Remove', remove, `Remove ${names}`))}</li>`;
  }
  return setting(
    'CORS',
    rules.length
      ? html`<ul class="rules">${rules.map(item)}</ul>`
      : html`<p>The bucket has no rule for other sites.</p>`,
    when(mayChange, () => quiet('Allow a site', () => add(bucket, rules))),
  );
}

/**
 * Returns the command for one rule. That of `kvfs` would also take its origins out of the other rules.
 * @type {(bucket: string, origins: string[], others: Element[], flags: string[], added?: string) => string}
 */
function commandFor(bucket, origins, others, flags, added = '') {
  if (!others.some(rule => textsOf(rule, 'AllowedOrigin').some(it => origins.includes(it)))) {
    return command('kvfs bucket cors', bucket, flags);
  }
  const rules = parseXml(tag('CORSConfiguration', [...others.map(sourceOf), added]));
  return command('aws s3api put-bucket-cors --bucket', bucket, '--cors-configuration', jsonOf(rules));
}

/** @type {(origin: string, methods: string) => string} */
function ruleFor(origin, methods) {
  const allowed = methods.split(',').map(it => tag('AllowedMethod', it));
  const exposed = ['ETag', 'Content-Range', 'x-amz-version-id', '*'].map(it => tag('ExposeHeader', it));
  return tag('CORSRule', [tag('AllowedOrigin', origin), ...allowed, tag('AllowedHeader', '*'), ...exposed]);
}

/** @type {(bucket: string, rules: Element[]) => void} */
const add = (bucket, rules) =>
  askToChange({
    title: 'Allow requests from another site',
    body: html`<p>This grants no permission. Each request still needs a signature, or a public bucket.</p>
    ${field('origin', 'Origin', { example: 'https://app.example.org' })}
    ${select('methods', 'Requests', { 'GET,HEAD': 'Reads', 'GET,HEAD,PUT,POST,DELETE': 'Reads and writes' })}`,
    action: 'Allow',
    command: ({ origin, methods }) =>
      commandFor(
        bucket,
        [origin],
        rules,
        ['--allow', origin || 'ORIGIN', '--methods', methods],
        ruleFor(origin, methods),
      ),
    run: async ({ origin, methods }) => {
      if (!/^(\*|[a-z][a-z\d+.-]*:\/\/[^/\s]+)$/.test(origin))
        throw new Error('Enter an origin without a path, such as https://app.example.org, or *.');
      await changeRules(bucket, 'cors', { add: ruleFor(origin, methods) });
    },
  });
