// The object lock of a bucket, with the default retention of new versions.
import { html } from '../view.js';
import { failure, readSetting, writeSetting } from '../api.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { command } from '../names.js';
import { sentence } from '../text.js';
import { quiet, select, setting, when, whole } from '../widgets.js';
import { tag, textsOf } from '../xml.js';
import { MODES } from './attributes.js';
import { can } from './place.js';
import { setVersioning } from './versioning.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {{ days: string, unit: string, mode: string }} Retention `days` is in the unit, and empty without a default. */

/** @param {Place} place */
export async function load(place) {
  const { bucket, summary } = place;
  const mayRead = !summary.is_locked || can(place, 'GetBucketObjectLockConfiguration');
  const mayChange = mayRead && can(place, 'PutBucketObjectLockConfiguration');
  const stored = mayChange && summary.is_locked ? await readSetting(bucket, '', 'object-lock') : undefined;
  return setting(
    'Object lock',
    html`<p>${summary.is_locked ? sentence(summary.lock || 'on') : 'Off.'}</p>`,
    when(mayChange, () => quiet('Change', () => edit(place, retentionIn(stored)), 'Change the object lock')),
  );
}

/** @type {(configuration?: Element) => Retention} */
function retentionIn(configuration) {
  const period = configuration?.querySelector('Days, Years');
  const [mode = 'GOVERNANCE'] = textsOf(configuration, 'Mode');
  return { days: period?.textContent ?? '', unit: period?.tagName ?? 'Days', mode };
}

/** @type {(place: Place, shown: Retention) => void} */
function edit({ bucket, summary }, shown) {
  const isLocked = summary.is_locked;
  const needsVersions = summary.versioning !== 'enabled';
  askToChange({
    title: `Object lock of ${bucket}`,
    body: html`<div class="pair">
        ${field('days', 'New versions cannot be deleted for', { value: shown.days, isOptional: isLocked })}
        ${select('unit', 'Unit', { Days: 'days', Years: 'years' }, shown.unit)}</div>
      ${select('mode', 'Mode', MODES, shown.mode)}
      ${when(!isLocked, () => html`<p class="risk">Object lock and versions cannot be switched off again.</p>`)}`,
    action: 'Save',
    isDanger: !isLocked,
    isEdit: isLocked,
    command: ({ days, unit, mode }) => {
      const inDays = String(Number(days) * (unit === 'Years' ? 365 : 1) || 'DAYS');
      const flags = days || !isLocked ? ['--days', inDays, '--mode', mode.toLowerCase()] : '--reset';
      return [
        needsVersions && command('kvfs bucket versions', bucket, 'on'),
        command('kvfs bucket lock', bucket, flags),
      ];
    },
    run: async ({ days, unit, mode }, changed) => {
      if (!isLocked) return enable(bucket, { days, unit, mode }, needsVersions);
      const current = retentionIn(await readSetting(bucket, '', 'object-lock'));
      return write(bucket, {
        ...current,
        ...((changed.has('days') || changed.has('unit')) && { days, unit }),
        ...(changed.has('mode') && { mode }),
      });
    },
  });
}

/**
 * Switches object lock on. Versioning cannot be taken back, so it is enabled only once the server has accepted the
 * caller and the retention, and has refused the lock for the lack of versioning alone.
 * @type {(bucket: string, retention: Retention, needsVersions: boolean) => Promise<void>}
 */
async function enable(bucket, retention, needsVersions) {
  try {
    await write(bucket, retention);
  } catch (error) {
    if (!needsVersions || failure(error).status !== 409) throw error;
    await setVersioning(bucket, true);
    await write(bucket, retention);
  }
}

/** @type {(bucket: string, retention: Retention) => Promise<unknown>} */
async function write(bucket, { days, unit, mode }) {
  const rule = days && tag('Rule', [tag('DefaultRetention', [tag('Mode', mode), tag(unit, whole(days))])]);
  const configuration = tag('ObjectLockConfiguration', [tag('ObjectLockEnabled', 'Enabled'), rule]);
  return writeSetting(bucket, '', 'object-lock', configuration);
}
