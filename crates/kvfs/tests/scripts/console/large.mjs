// A folder of 100,000 objects, bulk work of several pages, and an upload that is interrupted.
import assert from 'node:assert/strict';
import { eventually, ROOT, writeFiles } from './store.mjs';

export async function large({ browser, tab, store, step, isLong }) {
  const total = isLong ? 100_000 : 5000;
  const nameOf = nth => `file-${String(nth).padStart(6, '0')}`;
  const objects = (length, folder = '') =>
    Object.fromEntries(Array.from({ length }, (_, nth) => [folder + nameOf(nth), '']));
  const counted = async bucket => (await store.admin('GET', `usage?bucket=${bucket}`)).buckets[0].objects;
  await store.start(0);
  await store.bucket('many', objects(total));
  await tab.signIn(ROOT);

  await step(`${total} objects keep fewer than 200 rows in the document`, async () => {
    await tab.open('/buckets/many/');
    await tab.run(() =>
      new MutationObserver(() => {
        window.mostRows = Math.max(window.mostRows ?? 0, document.querySelectorAll('tr').length);
      }).observe(document.body, { childList: true, subtree: true }),
    );
    await tab.reach(nameOf(0));
    await tab.key('End');
    await tab.shows('.strip', /The first 2,000 items/);
    await tab.press('Select all');
    await tab.shows('.strip', new RegExp(`^${total.toLocaleString('en')} selected`));
    await tab.reach('Sort by Changed');
    for (const key of ['Tab', 'Tab', 'End']) await tab.key(key);
    assert.equal(await tab.text(':focus'), nameOf(total - 1));
    await tab.run(top => document.querySelector('.objects').scrollTo(0, top), (40 * total) / 2);
    await tab.shows('.objects', new RegExp(nameOf(total / 2)));
    const most = await tab.run('window.mostRows');
    console.log(`   most rows in the document: ${most}`);
    assert(most < 200);
  });

  await step(`${total} objects are sorted`, async () => {
    await tab.press('Sort by Name');
    await tab.shows('.strip', new RegExp(`^${total.toLocaleString('en')} items. The list shows the first 1,000 `));
    await tab.shows('.objects a', new RegExp(`^${nameOf(total - 1)}\n`));
    await tab.press('Sort by Name');
  });

  await step('a search can be stopped and continued', async () => {
    await tab.run(hold, 'continuation-token');
    await tab.fill({ find: nameOf(total - 1).slice(2) });
    await tab.key('Enter');
    await tab.shows('.strip', /0 matches in the first 1,000 names/);
    await tab.press('Stop');
    await tab.run('window.held = undefined');
    await tab.press('Continue');
    await tab.shows('.strip', /1 match in [\d,]+ names/);
  });

  await step('a delete can be cancelled, and a restore has several requests', async () => {
    await store.bucket('bulk', objects(2500, 'all/'), { hasHistory: true });
    await store.admin('POST', 'bucket/history?bucket=bulk', { action: 'create-snapshot', name: 'full' });
    await tab.open('/buckets/bulk/');
    await tab.run(hold, 'continuation-token');
    await tab.dialog(['Select all/', 'Delete the selection']);
    await tab.shows('.job', /1,000/);
    await tab.press('Cancel');
    await tab.ended(/Deleted 1,000 files.*cancelled/);
    assert.equal(await counted('bulk'), 1500);
    await tab.run('window.held = undefined');
    await tab.dialog('Delete the selection');
    await tab.ended(/Deleted 1,500 files/);
    await tab.dialog(['History', 'full', 'Restore 2,500 files']);
    await tab.ended(/Restored 2,500 files/);
    assert.equal(await counted('bulk'), 2500);
  });

  await step(`the event of ${total} deletes brings all of them back`, async () => {
    await store.admin('POST', 'bucket/history?bucket=many', { action: 'keep', seconds: 86400 });
    await store.shell('kvfs rm -r s3://many --yes > /dev/null');
    await tab.open('/buckets/many/?history');
    // A pause of the machine can divide the deletes into several events.
    assert.doesNotMatch(await tab.shows('.moments li:last-child', /deleted/), /may be more/);
    await tab.run(() => document.querySelector('.moments li:last-child button').click());
    await tab.dialog(`Restore ${total.toLocaleString('en')} files`);
    for (let least = 5000; least <= total; least += 5000)
      await eventually(async () => assert((await counted('many')) >= least));
    await tab.ended(new RegExp(`Restored ${total.toLocaleString('en')} files`));
  });

  await step('after the page was closed, only the missing parts are sent', async () => {
    writeFiles({ 'film.mov': Buffer.alloc(129 * 2 ** 20, 7) });
    await store.bucket('films');
    const first = await browser.tab(store.url);
    await first.load('/ui/#/buckets/films/');
    await first.run(hold, 'partNumber=2');
    await first.choose('files', 'film.mov');
    await eventually(async () => assert(await first.run('window.isHolding')));
    await browser.send('Target.closeTarget', {
      targetId: (await first.send('Target.getTargetInfo')).targetInfo.targetId,
    });

    await tab.load('/ui/?again#/buckets/films/');
    await tab.choose('files', 'film.mov');
    await tab.shows('.objects', /film\.mov 129 MiB/);
    const parts = await tab.run(() =>
      performance.getEntriesByType('resource').flatMap(it => /partNumber=(\d)/.exec(it.name)?.[1] ?? []),
    );
    assert.deepEqual(parts, ['2', '3']);
  });
}

/** Runs in the page. Requests with this text in their address are never sent, but can be aborted. */
export function hold(text) {
  window.held = text;
  const { open } = XMLHttpRequest.prototype;
  XMLHttpRequest.prototype.open = function (method, url) {
    open.call(this, method, url);
    if (!window.held || !url.includes(window.held)) return;
    this.send = () => {
      window.isHolding = true;
    };
    this.abort = () => this.onabort();
  };
}
