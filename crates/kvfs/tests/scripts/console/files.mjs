// What can go wrong with sessions, names, uploads and rights. Restores are in restores.mjs and versions.mjs.
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { resolve } from 'node:path';
import { administration } from './administration.mjs';
import { details } from './details.mjs';
import { restores } from './restores.mjs';
import { eventually, pathOf, ROOT, writeFiles } from './store.mjs';
import { versions } from './versions.mjs';

/** Keys, and how the page shows them. */
const NAMES = {
  '<img src=x>&amp;': '<img src=x>&amp;',
  'bell\x07\x1b[31m\n': 'bell⟨U+0007⟩⟨U+001B⟩[31m⟨U+000A⟩',
  'a\u202egpj.exe': 'a⟨U+202E⟩gpj.exe',
  ' outer ': '␣outer␣',
  "it's $(a) `b` +%41?#": "it's $(a) `b` +%41?#",
  '../up': '../',
};

const LOOK = `let found; try { found = 'read ' + localStorage.getItem('session') } catch (error) { found = error.name }
  document.documentElement.dataset.ready = found`;

export async function files(context) {
  await context.store.start(0, { KVFS_BUCKETS: 'seeded:public' });
  await context.tab.signIn(ROOT);
  for (const part of [names, uploads, details, restores, versions, administration, rights, sessions])
    await part(context);
}

/** Downloads a selection, and returns the names in the central directory of the ZIP. */
async function zipOf(tab, ...selection) {
  await tab.press(...selection, 'Download the selection');
  const zip = await eventually(() =>
    readFileSync(`downloads/${readdirSync('downloads').find(it => it.endsWith('.zip'))}`),
  );
  rmSync('downloads', { recursive: true });
  await tab.send('Page.bringToFront');
  const found = [];
  for (let at = zip.indexOf('PK\x01\x02'); at >= 0; at = zip.indexOf('PK\x01\x02', at + 46)) {
    found.push(zip.toString('utf8', at + 46, at + 46 + zip.readUInt16LE(at + 28)));
  }
  return found;
}

async function names({ tab, store, step }) {
  const objects = folder => Object.fromEntries(Object.keys(NAMES).map(name => [folder + name, name]));
  const staysText = async () => assert.equal(await tab.count('img[src=x]'), 0);

  await step('keys and tags stay text', async () => {
    await store.bucket('names', { ...objects('in/'), 'in/': '', up: 'stays' }, { hasHistory: true });
    await tab.open('/buckets/names/in/');
    assert.deepEqual((await tab.text('.objects a')).split('\n').sort(), Object.values(NAMES).sort());
    await tab.press('../', 'up');
    await tab.shows('.details > pre', /^\.\.\/up$/);
    await tab.dialog('Set a tag', { name: '../<img src=x>', value: 'a\u202e<img src=x>' });
    await tab.shows('.details', /\.\.\/<img src=x> a⟨U\+202E⟩<img src=x>/);
    await staysText();
  });

  await step('a shell reads each name in a command as it is', async () => {
    const line = await tab.run(
      async all => (await import('/ui/names.js')).command("printf '%s|'", all),
      Object.keys(NAMES),
    );
    assert.equal(await store.shell(line), `${Object.keys(NAMES).join('|')}|`);
  });

  await step('no name in a ZIP leaves its folder, or has a control character', async () => {
    await tab.open('/buckets/names/in/');
    const all = await zipOf(tab, 'Select all');
    assert.equal(new Set(all).size, Object.keys(NAMES).length, String(all));
    for (const name of all) assert.doesNotMatch(name, /^\/|(^|\/)\.\.(\/|$)|[\\\p{Cc}]/u);
  });

  await step('such keys are moved, deleted and restored exactly', async () => {
    const moved = { ...objects('out/'), 'out/': '', up: 'stays' };
    await tab.open('/buckets/names/');
    await tab.dialog(['Select in/', 'Move the selection'], { to: 'names/in/deeper' }, { refusal: /into itself/ });
    await tab.dialog('Rename the selection', { name: 'out' });
    await eventually(() => store.has('names', moved));
    await tab.press('Select out/', 'Delete the selection');
    await tab.shows('dialog', /7 files.*can be undone: the bucket keeps a history/);
    await tab.dialog([]);
    await tab.ended(/Deleted 7 files/);
    await store.has('names', { up: 'stays' });
    await tab.press('Undo');
    await tab.ended(/Restored 7 files/);
    await store.has('names', moved);
  });

  await step('user names and reasons stay text', async () => {
    await tab.open('/access');
    await tab.dialog('Add a user', { name: '../<img src=x>\x07' }, { refusal: /^(?!.*<Message>).*name/i });
    await tab.open(`/access/users/${encodeURIComponent('../<img src=x>\x07')}`);
    assert(!(await tab.shows('[role=alert]', /./)).includes('\x07'));
    await staysText();

    const session = await store.signIn(await store.user('eve', "--read 'names/<img src=x>/'"));
    const Statement = {
      Sid: '<img src=x>\u202e',
      Effect: 'Deny',
      Principal: '*',
      Action: 's3:PutObject',
      Resource: 'arn:aws:s3:::names/*',
    };
    await store.ok('PUT', '/names?policy', JSON.stringify({ Version: '2012-10-17', Statement }));
    await store.send('PUT', pathOf('names/../<img src=x>\x07`kvfs rb`/`kvfs rm'), { session });
    await tab.open('/buckets/names/?access');
    await tab.shows('.rules', /eve.*<img src=x>/);
    await staysText();
    await tab.open('/requests?trace');
    await tab.press('Why? PutObject names/../<img src=x>⟨U+0007⟩`kvfs rb`/`kvfs rm');
    assert.doesNotMatch(await tab.shows('dialog', /Sid.*<img src=x>/), /[\p{Cc}\p{Cf}]/u);
    assert.doesNotMatch(await tab.text('dialog code'), /kvfs r[bm]/);
    await staysText();
    await tab.key('Escape');
  });
}

async function uploads({ tab, store, step, isLong }) {
  await step('an upload asks before it replaces a file for good, and a move replaces none', async () => {
    await store.bucket('plain', { a: 'old' });
    writeFiles({ a: 'new', b: 'other' });
    await tab.open('/buckets/plain/');
    await tab.choose('files', 'a', 'b');
    await tab.shows('dialog', /Replace 1 file\?.*cannot be undone/);
    await store.has('plain', { a: 'old', b: 'other' });
    await tab.dialog([]);
    await tab.dialog(['b', 'Rename'], { name: 'a' }, { refusal: /A file with this name already exists/ });
    await eventually(() => store.has('plain', { a: 'new', b: 'other' }));
  });

  await step('a dropped folder is uploaded, and comes back as a ZIP', async () => {
    writeFiles({ 'trip/day/1.txt': 'first day' });
    mkdirSync('trip/empty');
    await tab.dialog('New folder', { name: 'new' });
    await tab.shows('.blank', /This folder is empty/);
    const data = { items: [], files: [resolve('trip')], dragOperationsMask: 1 };
    for (const type of ['dragEnter', 'dragOver', 'drop'])
      await tab.send('Input.dispatchDragEvent', { type, x: 400, y: 340, data });
    await eventually(() =>
      store.has('plain', {
        a: 'new',
        b: 'other',
        'new/': '',
        'new/trip/day/1.txt': 'first day',
        'new/trip/empty/': '',
      }),
    );
    await tab.open('/buckets/plain/');
    assert.deepEqual(
      await zipOf(tab, 'Select new/', 'Select a').then(all => all.filter(it => !it.endsWith('/')).sort()),
      ['a', 'new/trip/day/1.txt'],
    );
  });

  await step('with versions, a delete is undone and an old version restored', async () => {
    await store.bucket('versions', { a: 'one' }, { hasVersions: true });
    await store.write('versions', { a: 'two' });
    await tab.open('/buckets/versions/');
    await tab.press('deleted');
    await tab.dialog(['Select a', 'Delete the selection']);
    await tab.shows('.objects', /a deleted/);
    await tab.press('Undo');
    await eventually(() => store.has('versions', { a: 'two' }));
    await tab.press('a', 'Download version 1');
    await eventually(() => assert.equal(readFileSync(`downloads/${readdirSync('downloads')}`, 'utf8'), 'one'));
    await tab.dialog('Restore version 1');
    await store.has('versions', { a: 'one' });
    await tab.fill({ deleted: false });
  });

  if (!isLong) return;

  await step('a locked version stops the removal of its bucket', async () => {
    await store.ok('PUT', '/locked', '', { 'x-amz-bucket-object-lock-enabled': 'true' });
    await store.write('locked', { a: 'one' });
    await tab.open('/buckets/locked/a');
    await tab.dialog('Set a retention', { days: '1' });
    await tab.dialog('Set a legal hold');
    await tab.shows('.details', /governance, until .* Legal hold on/);
    await tab.dialog(['Settings', 'Empty and remove'], { name: 'locked' });
    await tab.ended(/The bucket stays.*1 failure/);
    await tab.press('Dismiss');
    await store.has('locked', { a: 'one' });
  });

  await step('a sound can be played', async () => {
    const header = Buffer.from(
      '52494646641f000057415645666d74201000000001000100401f0000401f00000100080064617461401f0000',
      'hex',
    );
    await store.ok('PUT', '/plain/second.wav', Buffer.concat([header, Buffer.alloc(8000, 128)]), {
      'content-type': 'audio/wav',
    });
    await tab.open('/buckets/plain/second.wav');
    await eventually(async () => assert.equal(await tab.run('document.querySelector("audio").duration'), 1));
  });
}

async function rights({ tab, store, step }) {
  await step('"Make private" removes the statement of a setting, and one of your own', async () => {
    await store.write('seeded', { a: 'one' });
    await tab.open('/buckets/seeded/?access');
    await tab.dialog('Make private');
    assert.equal((await store.send('GET', '/seeded/a', { session: null })).status, 403);
    await tab.shows('main', /Private\..*ignores public ACLs/s);

    const Statement = {
      Sid: 'theirs',
      Effect: 'Allow',
      Principal: '*',
      Action: 's3:Get*',
      Resource: 'arn:aws:s3:::seeded/*',
    };
    const policy = JSON.stringify({ Version: '2012-10-17', Statement });
    await tab.dialog('Edit the policy', { policy }, { refusal: /Confirm that it may/ });
    await tab.dialog('Edit the policy', { policy, mayPublish: true });
    await tab.dialog('Make private');
    assert.equal((await store.send('GET', '/seeded/a', { session: null })).status, 403);
  });

  await step('a reader of one folder finds it, and sees no action that it may not take', async () => {
    await tab.signIn(await store.user('ann', '--read plain/new/trip/'));
    assert.equal(await tab.text('.bar nav'), 'Buckets');
    assert.doesNotMatch(await tab.text('main'), /Create a|versions/);
    await tab.press('plain', 'new/trip/', 'day/', 'Select 1.txt', '1.txt');
    await tab.shows('.details', /first day/);
    assert.doesNotMatch(await tab.text('main'), /Upload|New folder|Delete|Move|Rename|Set a tag/);
    await tab.press('Settings');
    await tab.shows('main', /Versions/);
    assert.equal(await tab.count('main button'), 0);
  });
}

async function sessions({ browser, tab, store, step, isLong }) {
  await step('uploaded pages cannot read the session', async () => {
    const pages = {
      'text/html': `<html><script>${LOOK}</script></html>`,
      'image/svg+xml': `<svg xmlns="http://www.w3.org/2000/svg"><script>${LOOK}</script></svg>`,
    };
    for (const [type, body] of Object.entries(pages)) {
      await store.ok('PUT', `/plain/${type}`, body, { 'content-type': type });
      await tab.load(
        JSON.parse(await store.ok('POST', '/v1/session/link', JSON.stringify({ path: `/plain/${type}`, seconds: 600 })))
          .url,
      );
      assert.equal(await tab.run('document.documentElement.dataset.ready'), 'SecurityError');
    }
    await tab.load();
    assert(await tab.run('localStorage.session'), 'there was no session to read');
  });

  await step('a new tab stays signed in, and signs all tabs out', async () => {
    const other = await browser.tab(store.url);
    await other.load();
    await other.shows('.who', /^ann$/);
    await other.press('Sign out');
    await tab.shows('main', /Sign in.*no encryption.*Access key ID/);
    await other.send('Page.close');
  });

  if (isLong) {
    await step('without TLS and without the setting, there is no form', async () => {
      await store.kill(0);
      await store.start(0, { KVFS_UI_PLAIN_HTTP: 'false' });
      await tab.load();
      await tab.shows('main', /kvfs ui.*ssh -N -L.*--tls-dir.*KVFS_UI_PLAIN_HTTP=true/);
      assert.equal(await tab.count('input'), 0);
      assert.deepEqual(await tab.violations(), []);
    });
  }

  await step('the link of `kvfs ui` signs in', async () => {
    const { url } = JSON.parse(await store.shell('cd alpha; env -i PATH="$PATH" kvfs ui --output json'));
    await tab.load(`/ui/${new URL(url).hash}`);
    await tab.shows('h1', /unprotected/);
    assert.doesNotMatch(await tab.text('main'), /safe|does not (answer|respond)/i);
    await tab.press('Accept the risk of one disk');
    await tab.load('/ui/?again');
    await tab.shows('h1', /runs on one disk/);
  });
}
