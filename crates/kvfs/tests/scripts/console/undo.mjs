// A restore brings back what its preview has promised, leaves newer writes alone, and its undo is not lost.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { eventually, ROOT } from './store.mjs';
import { nextSecondOf } from './versions.mjs';

export async function undo({ tab, store, step }) {
  const tagsOf = async path => (await store.ok('GET', `${path}?tagging`)).match(/(?<=<Value>)[^<]+/g);
  const setOffline = offline =>
    tab.send('Network.emulateNetworkConditions', { offline, latency: 0, downloadThroughput: -1, uploadThroughput: -1 });

  /** Loads the console with a new session and no tasks. The session with which the test writes stays valid. */
  async function begin(key, hash) {
    await setOffline(false);
    await tab.load();
    const session = await store.signIn(key);
    await tab.run(async it => {
      (await import('/ui/queue.js')).clear();
      localStorage.setItem('session', it);
    }, session);
    await tab.load();
    await tab.open(hash);
  }

  /** Restores one deleted file from its version. */
  async function restoreDeleted(bucket) {
    await store.bucket(bucket, { back: '1', other: '2' }, { hasVersions: true });
    await store.write(bucket, { back: null });
    await begin(ROOT, `/buckets/${bucket}/`);
    await tab.press('Restore deleted files', 'Restore 1 file');
    await tab.ended(/Restored 1 file/);
  }

  await store.start();
  await tab.send('Network.enable');
  await store.bucket('clock');

  await step('a user who may write to one folder restores tagged files', async () => {
    await store.bucket('tagged', {}, { hasVersions: true });
    await store.ok('PUT', '/tagged/own/a', 'one', { 'x-amz-tagging': 'state=draft' });
    await store.write('tagged', { 'own/a': null });
    await begin(await store.user('cat', '--write tagged/own/'), '/buckets/tagged/own/');
    await tab.press('Restore deleted files', 'Restore 1 file');
    await tab.ended(/Restored 1 file(?!.*failure)/);
    assert.deepEqual(await tagsOf('/tagged/own/a'), ['draft']);

    await store.ok('PUT', '/tagged/own/a', 'two', { 'x-amz-tagging': 'state=final' });
    await tab.open('/buckets/tagged/own/a');
    await tab.dialog('Restore version 1');
    await eventually(async () => assert.deepEqual(await tagsOf('/tagged/own/a'), ['draft']));
    await tab.ended(/Restored 1 file in tagged\/own\/a/);
    await tab.press('Undo');
    await eventually(async () => assert.deepEqual(await tagsOf('/tagged/own/a'), ['final']));
  });

  await step('an undo that has failed can be tried again', async () => {
    await restoreDeleted('offline');
    await setOffline(true);
    await tab.press('Undo');
    await tab.ended(/Try again.*does not respond/);
    await setOffline(false);
    await tab.press('Try again');
    await tab.ended(/deleted 1/);
    await store.has('offline', { other: '2' });
  });

  await step('the undo of a restore survives later tasks and a reload, but not a sign-out', async () => {
    await restoreDeleted('reloaded');
    await tab.dialog(['Select other', 'Delete the selection']);
    await tab.ended(/Deleted 1 file/);
    writeFileSync('new', '3');
    await tab.choose('files', 'new');
    await tab.ended(/Uploaded/);
    await tab.shows('.jobs', /Restored 1 file.* Undo/);
    await tab.load();
    await tab.ended(/Restored 1 file.* Undo/);
    await tab.press('Undo');
    await tab.ended(/deleted 1/);
    await store.has('reloaded', { new: '3' });

    await tab.signIn(await store.user('next', '--write reloaded'));
    await tab.load();
    await tab.lacks('.jobs');
  });

  await step('a restore that a reload has interrupted can be undone', async () => {
    const all = value => Object.fromEntries(Array.from({ length: 65 }, (_, nth) => [nth, value]));
    await store.bucket('halfway', all('old'), { hasVersions: true });
    await store.write('halfway', all(null));
    await begin(ROOT, '/buckets/halfway/');
    await tab.press('Restore deleted files');
    await tab.shows('dialog .main', /^Restore 65 files$/);
    // Only the first batch is sent, and the page does not ask before the reload.
    await tab.run(() => {
      const { send } = XMLHttpRequest.prototype;
      let batches = 0;
      XMLHttpRequest.prototype.send = function (body) {
        if (String(body).includes('"steps"')) batches += 1;
        if (batches < 2) send.call(this, body);
      };
      BeforeUnloadEvent.prototype.preventDefault = () => {};
    });
    await tab.press('Restore 65 files');
    await tab.shows('.job', /64 of 65/);
    await tab.load();
    await tab.ended(/Restored 64 files.* Undo.*reloaded/);
    await tab.press('Undo');
    await tab.ended(/deleted 64/);
    await store.has('halfway', {});
  });

  await step('a version that is restored without versioning has no undo', async () => {
    await store.bucket('suspended', { a: 'one' }, { hasVersions: true });
    const status = '<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>';
    await store.ok('PUT', '/suspended?versioning', status);
    await store.write('suspended', { a: 'two' });
    await begin(ROOT, '/buckets/suspended/a');
    await tab.dialog('Restore version 1');
    await tab.ended(/Restored 1 file in suspended\/a\. Dismiss$/);
    await store.has('suspended', { a: 'one' });
  });

  await step('a write of the same bytes after the preview stays', async () => {
    await store.bucket('same', { quiet: 'old', retyped: 'old' }, { hasVersions: true });
    await nextSecondOf(store);
    await store.write('same', { quiet: 'new', retyped: 'new' });
    await begin(ROOT, '/buckets/same/');
    await tab.press('Restore to a time');
    await tab.shows('dialog .main', /^Restore 2 files$/);
    await store.ok('PUT', '/same/retyped', 'new', { 'content-type': 'image/png' });
    await tab.press('Restore 2 files');
    await tab.ended(/Restored 1 file.*1 failure retyped A client has changed it/);
    await store.has('same', { quiet: 'old', retyped: 'new' });
  });

  await step('"Deleted recently" leaves out the files that were moved or renamed', async () => {
    await store.bucket('moves', { 'a/gone': '1', 'a/moved': '2', 'a/renamed': '3' }, { hasHistory: true });
    await store.shell('kvfs mv s3://moves/a/moved s3://moves/b/moved; kvfs mv s3://moves/a/renamed s3://moves/a/other');
    await store.write('moves', { 'a/gone': null });
    await begin(ROOT, '/buckets/moves/a/');
    await tab.press('Deleted recently');
    assert.equal(await tab.text('details.deleted td:first-child'), 'gone');
  });

  await step('each finished delete says where it was, and older ones fold away', async () => {
    await store.bucket('named', { 'a/1': '', 'b/1': '', c: '' }, { hasHistory: true });
    await begin(ROOT, '/buckets/named/');
    for (const name of ['a/', 'b/', 'c']) {
      await tab.dialog([`Select ${name}`, 'Delete the selection']);
      await tab.ended(new RegExp(`^Deleted 1 file(:| in) named/${name}`));
    }
    await tab.press('1 earlier task');
    await tab.shows('.jobs .earlier', /Deleted 1 file in named\/a\/\. Undo/);
    await tab.inspect('earlier-tasks');
  });
}
