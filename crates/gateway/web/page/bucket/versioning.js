// The setting that keeps old versions.
import { html } from '../view.js';
import { writeSetting } from '../api.js';
import { askToChange } from '../controls.js';
import { command } from '../names.js';
import { quiet, setting, when } from '../widgets.js';
import { tag } from '../xml.js';
import { can } from './place.js';

/** @type {(bucket: string, isOn: boolean) => Promise<unknown>} */
export const setVersioning = (bucket, isOn) =>
  writeSetting(
    bucket,
    '',
    'versioning',
    tag('VersioningConfiguration', [tag('Status', isOn ? 'Enabled' : 'Suspended')]),
  );

/** @param {import('./place.js').Place} place */
export function view(place) {
  const { bucket, summary } = place;
  const isOn = summary.versioning === 'enabled';
  const verb = isOn ? 'Suspend versioning' : 'Keep old versions';
  const change = () =>
    askToChange({
      title: `${verb} in ${bucket}?`,
      body: html`<p>${
        isOn
          ? 'Existing versions stay. Later writes make no new ones.'
          : 'Old versions take space and count for the quota, until you or a lifecycle rule delete them.'
      }</p>`,
      action: verb,
      command: command('kvfs bucket versions', bucket, isOn ? 'off' : 'on'),
      run: () => setVersioning(bucket, !isOn),
    });
  const text = {
    enabled: 'On. A delete or an overwrite keeps the old version.',
    suspended: 'Suspended. Existing versions stay.',
  };
  return setting(
    'Versions',
    html`<p>${text[/** @type {'enabled'} */ (summary.versioning)] ?? 'Off.'}</p>`,
    when(can(place, 'PutBucketVersioning') && !summary.is_locked, () => quiet(verb, change)),
  );
}
