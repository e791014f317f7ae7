// The search by tag, and the order of a folder with several pages.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { hold } from './large.mjs';
import { ROOT } from './store.mjs';

export async function search({ tab, store, step }) {
  const nameOf = nth => `file-${String(nth).padStart(4, '0')}`;
  const tagged = (key, tags) => store.ok('PUT', `/found/${key}`, '', { 'x-amz-tagging': tags });
  const find = async text => {
    await tab.fill({ find: text });
    await tab.key('Enter');
  };
  await store.start(0);
  await tab.signIn(ROOT);

  await step('a sorted list has the first files of the whole folder, or says how far it has read', async () => {
    const empty = Object.fromEntries(Array.from({ length: 1200 }, (_, nth) => [nameOf(nth), '']));
    await store.bucket('found', { ...empty, [nameOf(5)]: '1', [nameOf(1199)]: '22' });
    await tab.open('/buckets/found/');
    await tab.run(hold, 'continuation-token');
    await tab.press('Sort by Size');
    await tab.shows('.strip', /^Sorted only the first 1,000 names of this folder/);
    assert.equal(await tab.text(':focus'), 'Size');
    await tab.press('Stop');
    await tab.shows('.strip', /^Sorted only the first 1,000 names of this folder Continue/);
    await tab.shows('.objects a', /^file-0005\nfile-0000\n/);

    await tab.run('window.held = undefined');
    await tab.press('Continue');
    await tab.shows('.strip', /^1,200 items\. The list shows the first 1,000 in this order/);
    await tab.shows('.objects a', /^file-1199\nfile-0005\nfile-0000\nfile-0001\n/);
    assert.equal(await tab.run(() => document.querySelector('.objects table').ariaRowCount), '1001');
    await tab.inspect('sorted-folder');
    await tab.press('Select all');
    await tab.shows('.strip', /^1,200 selected/);
    await tab.press('Sort by Name');
    await tab.shows('.strip', /^The first 1,000 items/);
  });

  await step('the files of one second are sorted by their milliseconds', async () => {
    await store.bucket('timed');
    for (const [nth, key] of ['k3', 'k1', 'k4', 'k0', 'k2'].entries()) {
      const time = String(1_600_000_000_000 + nth);
      await store.ok('PUT', `/timed/${key}`, '', { 'x-amz-kvfs-source': 'elsewhere', 'x-amz-kvfs-source-time': time });
    }
    await tab.open('/buckets/timed/');
    await tab.press('Sort by Changed');
    await tab.shows('.objects a', /^k2\nk0\nk4\nk1\nk3$/);
    await tab.press('Sort by Changed');
    await tab.shows('.objects a', /^k3\nk1\nk4\nk0\nk2$/);
    await tab.press('Sort by Name');
    await tab.open('/buckets/found/');
  });

  await step('the search finds a tag in all subfolders', async () => {
    await tagged('open/a', 'state=in%20review&team=web');
    await tagged('open/b', 'state=in%20review%202');
    await tagged('private/c', 'state=in%20review');
    await tagged('state=x', 'team=db');
    await find('tag:state=in review');
    await tab.shows('.strip', /^2 matches in 1,204 names, with subfolders/);
    assert.equal(await tab.text('.objects a'), 'open/a\nprivate/c');
    await find('state=x');
    await tab.shows('.strip', /^1 match in 1,204 names/);
    await find('tag:state');
    await tab.shows('.strip', /^0 matches in 1,204 names.*write tag:NAME=VALUE/);
  });

  await step('deleting the matches of a tag spares the other files in a tagged folder', async () => {
    await store.bucket('marked', { 'logs/kept': 'kept' });
    const headers = { 'x-amz-tagging': 'a%3Db=c' };
    for (const key of ['logs/', 'logs/old']) await store.ok('PUT', `/marked/${key}`, '', headers);
    await tab.open('/buckets/marked/');
    await find('tag:a=b=c');
    await tab.shows('.strip', /^1 match in 3 names/);
    await tab.dialog(['Select all', 'Delete the selection']);
    await tab.ended(/Deleted 1 file/);
    assert.equal(await store.ok('GET', '/marked/logs/kept'), 'kept');
  });

  await step('the search says that tags are hidden from a user', async () => {
    const Statement = [
      { Effect: 'Allow', Action: 's3:*', Resource: ['arn:aws:s3:::found', 'arn:aws:s3:::found/*'] },
      { Effect: 'Deny', Action: 's3:GetObjectTagging', Resource: 'arn:aws:s3:::found/private/*' },
    ];
    writeFileSync('finder.json', JSON.stringify({ Version: '2012-10-17', Statement }));
    const key = await store.user('finder', '--policy finder.json');
    await tab.signIn(key);
    await tab.open('/buckets/found/');
    await find('tag:state=in review');
    await tab.shows('.strip', /^1 match in 1,204 names.*More may match, because you may not read the tags of 1 file\./);
    assert.equal(await tab.text('.objects a'), 'open/a');
    await tab.inspect('search-by-tag');
  });
}
