// In a bucket with versioning, the console restores folders by the rules of `kvfs restore` and `kvfs undo -r`.
import assert from 'node:assert/strict';
import { eventually } from './store.mjs';

/** Waits until the clock of the store is in another second, because versions have only whole seconds. */
export async function nextSecondOf(store) {
  const tick = async () => {
    await store.write('clock', { tick: '' });
    return Date.parse((await store.send('HEAD', '/clock/tick')).headers['last-modified']);
  };
  const now = await tick();
  await eventually(async () => assert((await tick()) > now));
  return now;
}

export async function versions({ tab, store, step, isLong }) {
  const setVersioning = (bucket, status) =>
    store.ok(
      'PUT',
      `/${bucket}?versioning`,
      `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`,
    );
  const idsOf = async bucket => (await store.ok('GET', `/${bucket}?versions`)).match(/(?<=<VersionId>)[^<]+/g);
  const shownCommand = () => tab.run('document.querySelector("dialog .same pre").textContent');
  const nextSecond = () => nextSecondOf(store);

  const reports = { 'reports/<b> +%41?.txt': '1', 'reports/2026/may.csv': '2', 'reports/summary.md': '3' };
  const plans = { 'plans/budget.ods': '1', 'plans/gone.txt': '2', 'plans/same.txt': '3', 'plans/typed.txt': '4' };
  await step('five clicks bring back a deleted folder', async () => {
    await store.bucket('clock');
    await store.bucket('docs', { ...reports, ...plans }, { hasVersions: true });
    await store.write('docs', Object.fromEntries(Object.keys(reports).map(key => [key, null])));
    await tab.open('/buckets/docs/reports/');
    await tab.shows('.blank h2', /^The files of this folder are deleted$/);
    await tab.inspect('deleted-folder');
    await tab.open('/buckets/docs/never/');
    await tab.shows('.blank h2', /^This folder is empty$/);
    await tab.open('/buckets/docs/?history');
    await tab.shows('.blank', /has versions.*Restore to a time/);

    await tab.open('/buckets');
    await tab.click('docs', 'deleted', 'reports/');
    await tab.shows('.objects', /summary\.md deleted/);
    await tab.click('Restore deleted files');
    await tab.shows('dialog .totals', /^3 deleted files come back$/);
    await tab.inspect('restore-deleted');
    assert.equal(JSON.parse(await store.shell(`${await shownCommand()} --dry-run --json`)).objects, 3);
    await tab.click('Restore 3 files');
    await tab.ended(/Restored 3 files/);
    await store.has('docs', { ...reports, ...plans });
    await tab.press('Dismiss');
    await tab.fill({ deleted: false });
  });

  let before;
  await step('four clicks bring back a partly overwritten folder, with the plan of `kvfs restore`', async () => {
    await nextSecond();
    await store.write('docs', { 'plans/budget.ods': 'bad', 'plans/gone.txt': null, 'plans/same.txt': '3' });
    await store.ok('PUT', '/docs/plans/typed.txt', '4', { 'content-type': 'image/png' });
    await store.write('docs', { 'plans/new.txt': 'new' });
    before = await idsOf('docs');

    await tab.open('/buckets');
    await tab.click('docs', 'plans/');
    await tab.shows('h1', /^plans$/);
    await tab.click('Restore to a time');
    await tab.shows('dialog .totals', /^1 deleted file comes back 2 changed files are reverted 1 new file stays$/);
    await tab.inspect('restore-to-a-time');
    const { plan } = JSON.parse(await store.shell(`${await shownCommand()} --dry-run --json`));
    const rows = await tab.run(() =>
      [...document.querySelectorAll('dialog tr')].map(it => ({
        key: `plans/${it.cells[0].title}`,
        action: it.querySelector('.badge').classList[1],
      })),
    );
    assert.deepEqual(rows, plan);
    await tab.click('Restore 3 files');
    await tab.ended(/Restored 3 files/);
    await store.has('docs', { ...reports, ...plans, 'plans/new.txt': 'new' });
    assert.equal((await store.send('HEAD', '/docs/plans/typed.txt')).headers['content-type'], 'text/plain');
  });

  await step('the undo keeps every version, and what a client has written since', async () => {
    await store.write('docs', { 'plans/typed.txt': 'client' });
    await tab.press('Undo');
    await tab.ended(/Restored 1 file, and deleted 1.*1 failure plans\/typed\.txt A client has changed it/);
    await store.has('docs', {
      ...reports,
      'plans/budget.ods': 'bad',
      'plans/new.txt': 'new',
      'plans/same.txt': '3',
      'plans/typed.txt': 'client',
    });
    const after = await idsOf('docs');
    assert(before.every(id => after.includes(id)));
    await tab.press('Dismiss');
  });

  await step('a write after the preview is reported, and stays current', async () => {
    const all = value => ({ deleted: value, quiet: value, removed: value, replaced: value });
    await store.bucket('busy', all('older'), { hasVersions: true });
    await store.write('busy', all('old'));
    const time = await nextSecond();
    await store.write('busy', { ...all('bad'), deleted: null });
    await tab.open('/buckets/busy/');
    await tab.press('Restore to a time');
    await tab.shows('dialog .outcome[aria-busy=false] .totals', /./);
    await tab.run(async entered => {
      const value = (await import('/ui/widgets.js')).onClock(entered);
      Object.assign(document.querySelector('[name=time]'), { value }).dispatchEvent(new Event('change'));
    }, time);
    await tab.shows('dialog .main', /^Restore 4 files$/);
    await store.write('busy', { deleted: 'client', removed: null, replaced: 'client' });
    await tab.press('Restore 4 files');
    await tab.ended(
      /Restored 1 file.*3 failures( \w+ A client has changed it during the restore, and that change stays\.){3}$/,
    );
    await store.has('busy', { deleted: 'client', quiet: 'old', replaced: 'client' });
    await tab.press('Dismiss');

    for (const key of ['removed', 'replaced']) {
      await tab.open(`/buckets/busy/${key}`);
      await store.write('busy', { [key]: 'newest' });
      await tab.dialog('Restore version 1', {}, { refusal: /A client has changed it/ });
      assert.equal(await store.ok('GET', `/busy/${key}`), 'newest');
    }
  });

  await step('a restore brings back the ACL, or says that it could not', async () => {
    const grantsOf = async key => (await store.ok('GET', `/shared/${key}?acl`)).match(/(?<=global\/)\w+/g);
    await store.bucket('shared', {}, { hasVersions: true });
    await store.ok('PUT', '/shared/logo', '1', { 'x-amz-acl': 'public-read' });
    const staff = 'uri="http://acs.amazonaws.com/groups/global/AuthenticatedUsers"';
    await store.ok('PUT', '/shared/menu', '2', { 'x-amz-grant-read-acp': staff });
    await store.write('shared', { logo: null, menu: null });
    await tab.open('/buckets/shared/');
    await tab.press('Restore deleted files', 'Restore 2 files');
    await tab.ended(/Restored 2 files/);
    assert.deepEqual([await grantsOf('logo'), await grantsOf('menu')], [['AllUsers'], ['AuthenticatedUsers']]);
    await tab.press('Dismiss');

    const block = '<BlockPublicAcls>true</BlockPublicAcls>';
    await store.ok(
      'PUT',
      '/shared?publicAccessBlock',
      `<PublicAccessBlockConfiguration>${block}</PublicAccessBlockConfiguration>`,
    );
    await store.write('shared', { logo: null });
    await tab.open('/buckets/shared/');
    await tab.press('Restore deleted files', 'Restore 1 file');
    await tab.ended(/Restored 1 file.*logo It is restored, but its ACL was not restored/);
    await tab.press('Dismiss');
  });

  await step('suspended versioning refuses a restore, also after its preview', async () => {
    await store.write('busy', { quiet: null });
    await tab.open('/buckets/busy/');
    await tab.press('Restore deleted files');
    await tab.shows('dialog .main', /^Restore 1 file$/);
    await setVersioning('busy', 'Suspended');
    await tab.press('Restore 1 file');
    await tab.ended(/Nothing was changed.*Versioning is suspended/);
    await tab.press('Dismiss', 'Restore to a time');
    await tab.shows('dialog [role=alert]', /Versioning is suspended/);
    await tab.lacks('dialog .main');
    await tab.key('Escape');
    assert.equal((await store.send('HEAD', '/busy/quiet')).status, 404);
  });

  await step('a user restores its own folder, and finds it although deleted files are shown', async () => {
    await store.write('docs', { 'reports/summary.md': null });
    await tab.fill({ deleted: true });
    // Signing out could also revoke the session with which the test writes.
    const useSession = session => tab.run(it => localStorage.setItem('session', it), session);
    const own = await tab.run('localStorage.session');
    await useSession(await store.signIn(await store.user('rita', '--write docs/reports/')));
    await tab.open('/buckets/docs/');
    await tab.press('reports/', 'Restore deleted files', 'Restore 1 file');
    await tab.ended(/Restored 1 file/);
    await tab.fill({ deleted: false });
    await tab.press('Dismiss');
    await useSession(own);
  });

  if (!isLong) return;

  await step('a key whose versions span two pages of the list comes back', async () => {
    const many = value => Object.fromEntries(Array.from({ length: 700 }, (_, nth) => [`many/${nth}`, value]));
    await store.bucket('paged', many('old'), { hasVersions: true });
    await nextSecond();
    await store.write('paged', many('bad'));
    await store.write('paged', many(null));
    await tab.open('/buckets/paged/');
    await tab.press('Restore to a time', 'Restore 700 files');
    await tab.ended(/Restored 700 files/);
    await store.has('paged', many('old'));
  });
}
