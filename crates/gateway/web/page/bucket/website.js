// The setting that serves a bucket as a static website.
import { html, nothing } from '../view.js';
import { readSetting, writeSetting } from '../api.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { command, flag } from '../names.js';
import { count } from '../text.js';
import { named, quiet, setting, when } from '../widgets.js';
import { sourceOf, tag, textsOf } from '../xml.js';
import { addressOf, can } from './place.js';

/** @param {import('./place.js').Place} place */
export async function load(place) {
  const {
    bucket,
    summary: { is_website, is_public, website_url },
  } = place;
  if (!can(place, 'GetBucketWebsite')) return nothing;
  const present = is_website ? await readSetting(bucket, '', 'website') : undefined;
  const [index, error, host] = [
    'IndexDocument > Suffix',
    'ErrorDocument > Key',
    'RedirectAllRequestsTo > HostName',
  ].map(selector => textsOf(present, selector).at(0));
  const rules = textsOf(present, 'RoutingRule').length;

  const change = () =>
    askToChange({
      title: `Website of ${bucket}`,
      body: html`<p>Visitors see only the files that are public. ${host && html`This ends the redirect to ${named(host)}.`}</p>
      <div class="pair">${field('index', 'Index document', { value: index ?? 'index.html' })}
        ${field('error', 'Error document', { value: error, example: 'none', isOptional: true })}</div>`,
      action: 'Save',
      command: it =>
        command(
          'kvfs bucket website',
          bucket,
          flag('--index', it.index),
          it.error ? flag('--error', it.error) : '--error=',
        ),
      isEdit: index !== undefined,
      run: async (it, changed) => {
        const current = await readSetting(bucket, '', 'website');
        /** @param {string} name */
        const kept = name => [...(current?.querySelectorAll(`:scope > ${name}`) ?? [])].map(sourceOf).join('');
        const page = it.error && tag('ErrorDocument', [tag('Key', it.error.replace(/^\//, ''))]);
        await writeSetting(
          bucket,
          '',
          'website',
          tag('WebsiteConfiguration', [
            (!changed.has('index') && kept('IndexDocument')) || tag('IndexDocument', [tag('Suffix', it.index)]),
            changed.has('error') ? page : kept('ErrorDocument'),
            kept('RoutingRules'),
          ]),
        );
      },
    });
  const end = () =>
    askToChange({
      title: `End the website of ${bucket}?`,
      body: html`<p>Its redirects are removed. The files and their permissions stay.</p>`,
      action: 'End the website',
      command: command('kvfs bucket website', bucket, '--off'),
      run: () => writeSetting(bucket, '', 'website'),
    });

  const details = [
    host && `redirects all requests to ${host}`,
    index && `index document ${index}`,
    error && `error document ${error}`,
    rules && count(rules, 'routing rule'),
  ]
    .filter(Boolean)
    .join(', ');
  const content = html`<p>On: ${named(details)}.</p>
    <p class="small">${
      website_url
        ? html`<a href=${website_url} target="_blank">${website_url}</a>`
        : html`<span class="risk">No server serves it. Set <code>KVFS_WEBSITE_ADDR</code>.</span>`
    }</p>
    ${when(
      !is_public && !host,
      () => html`<p class="risk small">The bucket is not public, so visitors are refused.
      <a href=${addressOf(bucket, '', 'access')}>Change its access</a></p>`,
    )}`;
  return setting('Website', present ? content : html`<p>Off.</p>`, [
    when(can(place, 'PutBucketWebsite'), () => quiet('Change', change, 'Change the website')),
    when(present && can(place, 'DeleteBucketWebsite'), () => quiet('End', end, 'End the website')),
  ]);
}
