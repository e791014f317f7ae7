// Shared links, searches, moves, uploads and previews. Each step has a bucket of its own.
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { hold } from './large.mjs';
import { eventually, pathOf, ROOT, writeFiles } from './store.mjs';

/** One second of silence. */
const WAV = Buffer.concat([
  Buffer.from('52494646641f000057415645666d74201000000001000100401f0000401f00000100080064617461401f0000', 'hex'),
  Buffer.alloc(8000, 128),
]);

/** An image of one pixel. */
const GIF = Buffer.from('R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7', 'base64');

export async function fileManager(context) {
  await context.store.start(0);
  await context.tab.signIn(ROOT);
  for (const part of [links, searches, moves, uploads, lists, details]) await part(context);
}

const put = (store, name, body, type) => store.ok('PUT', pathOf(name), body, { 'content-type': type });

async function find(tab, text) {
  await tab.fill({ find: text });
  await tab.key('Enter');
}

/** Runs in the page. Returns a short video in base64, with the type that the browser gives it. */
async function recordVideo() {
  const canvas = document.createElement('canvas');
  const brush = canvas.getContext('2d');
  const recorder = new MediaRecorder(canvas.captureStream(), { mimeType: 'video/webm;codecs=vp8' });
  const parts = [];
  recorder.ondataavailable = event => parts.push(event.data);
  recorder.start(20);
  for (let frame = 0; parts.filter(it => it.size).length < 5; frame += 1) {
    brush.fillRect(frame, frame, 20, 20);
    await new Promise(requestAnimationFrame);
  }
  recorder.stop();
  await new Promise(done => recorder.addEventListener('stop', done));
  return btoa(String.fromCharCode(...new Uint8Array(await new Blob(parts).arrayBuffer())));
}

async function links({ browser, tab, store, step }) {
  /** Returns the links to an object from the console and from the command. */
  async function linksTo(name) {
    await tab.open(`/buckets/${name}`);
    const text = await tab.dialog('Share', {}, { result: /http:/ });
    return [/http:\S+/.exec(text)[0], (await store.shell(`kvfs share ${name}`)).trim()];
  }
  /** Opens a link in another tab, and waits until `check` passes there. */
  async function visit(url, check) {
    const visitor = await browser.tab(url);
    try {
      await visitor.send('Page.navigate', { url });
      await eventually(() => check(visitor));
    } finally {
      await visitor.send('Page.close');
      await tab.send('Page.bringToFront');
    }
  }

  await step('shared audio and video play', async () => {
    const video = Buffer.from(await tab.run(recordVideo), 'base64');
    await store.bucket('media');
    await put(store, 'media/tone.wav', WAV, 'audio/wav');
    await put(store, 'media/clip.webm', video, 'video/webm');
    await put(store, 'media/recorded.webm', video, 'video/webm;codecs=vp8');
    const canPlay = async visitor =>
      assert((await visitor.run('document.querySelector("video").readyState')) >= 2, 'the player has no data');
    for (const name of ['tone.wav', 'clip.webm', 'recorded.webm']) {
      const urls = await linksTo(`media/${name}`);
      // The second visit of a link uses the browser's cache.
      for (const url of name === 'tone.wav' ? [...urls, urls[0]] : urls) await visit(url, canPlay);
      const { headers } = await fetch(urls[1]);
      assert.equal(headers.get('content-security-policy'), 'sandbox allow-same-origin allow-downloads');
      assert.equal(headers.get('x-content-type-options'), 'nosniff');
    }
    // The player looks at the bytes, and not at the type that has opened it.
    await put(store, 'media/tone.ogg', WAV, 'application/ogg');
    await visit((await store.shell('kvfs share media/tone.ogg')).trim(), canPlay);
  });

  await step('a page that is stored as a video cannot read the session', async () => {
    await store.bucket('disguised');
    const page = '<script>try { document.write(localStorage.length) } catch (it) { document.write(it.name) }</script>';
    await put(store, 'disguised/page', page, 'video/mp4; a=b, text/html');
    const { url } = JSON.parse(await store.ok('POST', '/v1/session/link', '{"path":"/disguised/page","seconds":600}'));
    await visit(store.url + url, async visitor => assert.equal(await visitor.text('body'), 'SecurityError'));
  });

  await step('shared text is readable, and keeps its stored type', async () => {
    await store.bucket('texts');
    await put(store, 'texts/short.txt', '바다 안녕', 'text/plain');
    await put(store, 'texts/long.txt', `${'바'.repeat(9000)} 안녕`, 'text/plain');
    await put(store, 'texts/latin.txt', Buffer.from('un café noir', 'latin1'), 'text/plain');
    for (const [name, text] of Object.entries({ short: /^바다 안녕$/, long: /^바+ 안녕$/, latin: /^un café noir$/ })) {
      for (const url of await linksTo(`texts/${name}.txt`))
        await visit(url, async visitor => assert.match(await visitor.text('body'), text));
    }
    assert.equal((await store.send('GET', '/texts/short.txt')).headers['content-type'], 'text/plain');
  });

  await step('an expired link says so in a sentence, and programs still get XML', async () => {
    await store.bucket('expired', { a: 'one' });
    const url = (await store.shell('kvfs share expired/a --for 1s')).trim();
    await eventually(async () => assert.match(await (await fetch(url)).text(), /<Code>AccessDenied<\/Code>/));
    await visit(url, async visitor =>
      assert.match(await visitor.text('body'), /^This link cannot be opened\. The URL has expired\./),
    );
  });

  await step('a refused ZIP file says why in a sentence', async () => {
    await store.bucket('refused', { 'in/a': 'one' });
    await tab.open('/buckets/refused/');
    await store.shell('kvfs rb --force refused --yes');
    await tab.press('Select in/', 'Download the selection');
    const { targetId } = await eventually(async () => {
      const { targetInfos } = await browser.send('Target.getTargets');
      return targetInfos.find(it => it.url.endsWith('/zip')) ?? assert.fail('no tab has opened');
    });
    const { sessionId } = await browser.send('Target.attachToTarget', { targetId, flatten: true });
    const other = new tab.constructor(browser, sessionId);
    await other
      .shows('body', /^The ZIP file cannot be created: the folder cannot be listed/)
      .finally(() => browser.send('Target.closeTarget', { targetId }));
    await tab.send('Page.bringToFront');
  });

  await step('a ZIP file has the name of its folder, and its files keep their colons', async () => {
    await store.bucket('zipped', { 'My Project/log 12:30:00.log': 'one' });
    await tab.open('/buckets/zipped/');
    await tab.press('Select My Project/', 'Download the selection');
    await eventually(() => assert.deepEqual(readdirSync('downloads'), ['My Project.zip']));
    assert(readFileSync('downloads/My Project.zip').includes('My Project/log 12:30:00.log'));
    rmSync('downloads', { recursive: true });
    await tab.send('Page.bringToFront');
  });
}

async function searches({ tab, store, step }) {
  await step('the console and the command find a name in any Unicode form', async () => {
    const names = ['NFD', 'NFC'].map(form => `résumé 한글 ${form}.txt`.normalize(form));
    await store.bucket('forms', { [names[0]]: '', [names[1]]: '', 'resume.txt': '' });
    await tab.open('/buckets/forms/');
    for (const text of ['résumé', '한글'].flatMap(it => [it.normalize('NFC'), it.normalize('NFD')])) {
      await find(tab, 'resume');
      await tab.shows('.strip', /^1 match in 3 names/);
      await find(tab, text);
      await tab.shows('.strip', /^2 matches in 3 names/);
      const found = await store.shell(`kvfs ls forms --name '*${text}*'`);
      assert.deepEqual(found.match(/NF./g), ['NFD', 'NFC']);
    }
    await tab.fill({ find: 'ré' });
    await tab.shows('.strip', /^2 items with this beginning/);
  });

  await step('a search ignores outer spaces, and the case of “tag:”', async () => {
    await store.bucket('spaces', { 'a-4321': '', b: '' });
    await store.ok('PUT', '/spaces/c', '', { 'x-amz-tagging': 'state=draft' });
    await tab.open('/buckets/spaces/');
    for (const [text, name] of Object.entries({ '4321 ': 'a-4321', 'tag:state=draft ': 'c', 'Tag:state=draft': 'c' })) {
      await find(tab, text);
      await tab.shows('.strip', /^1 match in 3 names/);
      assert.equal(await tab.text('.objects a'), name);
    }
  });

  await step('a search survives opening its results', async () => {
    await store.bucket('kept', { 'a/x-4321': 'first', 'a/other': '', 'b/y-4321': 'second', 'c-4321/': '' });
    const hasResults = async () => {
      await tab.shows('.objects a', /^a\/x-4321\nb\/y-4321\nc-4321\/$/);
      assert.equal(await tab.run('document.querySelector("[name=find]").value'), '4321');
    };
    await tab.open('/buckets/kept/');
    await find(tab, '4321');
    for (const [name, content] of Object.entries({ 'a/x-4321': /first/, 'b/y-4321': /second/ })) {
      await tab.press(name);
      await tab.shows('.details > pre', content);
      await hasResults();
    }
    await tab.press('Close the details');
    await tab.lacks('.details');
    await tab.press('c-4321/');
    await tab.shows('.blank', /This folder is empty/);
    await tab.run('history.back()');
    await hasResults();
  });
}

async function moves({ tab, store, step }) {
  await step('a moved or copied item keeps its name, and a move can be undone', async () => {
    const before = { 'docs/a': 'one', 'archive/old': 'two', file: 'three' };
    await store.bucket('moved', before);
    await store.bucket('other');
    await tab.open('/buckets/moved/');
    await tab.dialog(['Select docs/', 'Copy the selection'], { to: 'other/' });
    await tab.ended(/Copied 1 file/);
    await store.has('other', { 'docs/a': 'one' });
    await tab.dialog('Move the selection', { to: 'moved/archive/' });
    await tab.ended(/Moved 1 file to moved\/archive\/docs\//);
    await store.has('moved', { 'archive/docs/a': 'one', 'archive/old': 'two', file: 'three' });
    await tab.press('Undo');
    await tab.ended(/Moved 1 file back/);
    await store.has('moved', before);
    await tab.dialog(['file', 'Move'], { to: 'moved/archive' });
    await eventually(() => store.has('moved', { 'docs/a': 'one', 'archive/old': 'two', 'archive/file': 'three' }));
  });

  await step('the undo of a move continues after a failure', async () => {
    await store.bucket('retried', { 'in/a': 'one', 'in/b': 'two' });
    await tab.open('/buckets/retried/');
    await tab.dialog(['Select in/', 'Move the selection'], { to: 'retried/to' });
    await tab.ended(/Moved 2 files/);
    await store.write('retried', { 'in/b': 'in the way' });
    await tab.press('Undo');
    await tab.ended(/Moved 1 file back.*1 failure/);
    await store.write('retried', { 'in/b': null });
    await tab.press('Try again');
    await tab.ended(/^Moved 1 file back\. Dismiss$/);
    await store.has('retried', { 'in/a': 'one', 'in/b': 'two' });
  });

  await step('a rename or a move is checked before its dialog closes', async () => {
    await store.bucket('renamed', { 'in/a.txt': 'one', 'in/b.txt': 'two', 'in/sub/c': 'three' });
    await tab.open('/buckets/renamed/in/a.txt');
    const names = {
      'new.txt ': /ends with a space/,
      '../new': /cannot contain/,
      'b.txt': /file .* exists/,
      sub: /folder/,
    };
    for (const [name, refusal] of Object.entries(names)) await tab.dialog('Rename', { name }, { refusal });
    const folders = { 'renamed.txt': /no bucket “renamed.txt”/, 'renamed/in/../x': /“\.\.”/, 'renamed/x ': /space/ };
    for (const [to, refusal] of Object.entries(folders)) await tab.dialog('Move', { to }, { refusal });
    await tab.press('Rename');
    await tab.fill({ name: 'new.txt' });
    await tab.shows('dialog', /The new path is renamed\/in\/new\.txt/);
    await tab.inspect('rename');
    await tab.dialog([]);
    await eventually(() => store.has('renamed', { 'in/new.txt': 'one', 'in/b.txt': 'two', 'in/sub/c': 'three' }));
  });

  await step('repeating an interrupted move finishes it, and replaces nothing', async () => {
    await store.bucket('resumed', { 'in/copied': 'one', 'in/differs': 'two', 'in/rest': 'three' });
    await store.ok('PUT', '/resumed/in/tagged', 'four', { 'content-type': 'text/plain', 'x-amz-tagging': 'a=1' });
    await store.ok('PUT', '/resumed/to/in/tagged', 'four', { 'content-type': 'text/plain', 'x-amz-tagging': 'a=2' });
    const copy = { 'x-amz-copy-source': '/resumed/in/copied', 'x-amz-server-side-encryption': 'AES256' };
    await store.ok('PUT', '/resumed/to/in/copied', '', copy);
    await store.write('resumed', { 'to/in/differs': 'other' });
    await tab.open('/buckets/resumed/');
    await tab.press('Select in/', 'Move the selection');
    await tab.fill({ to: 'resumed/to' });
    await tab.press('Move');
    await tab.shows('dialog', /Merge the folders\? The folder resumed\/to\/in\/ already exists/);
    await tab.dialog([]);
    await tab.ended(/Moved 2 files.*2 failures/);
    await tab.press('Dismiss');
    await store.has('resumed', {
      'in/differs': 'two',
      'in/tagged': 'four',
      'to/in/copied': 'one',
      'to/in/differs': 'other',
      'to/in/rest': 'three',
      'to/in/tagged': 'four',
    });
  });
}

async function uploads({ tab, store, step }) {
  await step('an upload names the files that it would replace, also if the bucket keeps them', async () => {
    writeFiles({ 'a.txt': 'new', 'b.txt': 'other' });
    for (const [bucket, options] of Object.entries({ past: { hasHistory: true }, old: { hasVersions: true } })) {
      await store.bucket(bucket, { 'a.txt': 'old' }, options);
      await tab.open(`/buckets/${bucket}/`);
      await tab.choose('files', 'a.txt', 'b.txt');
      await tab.shows('dialog', /Replace 1 file\? The bucket keeps the replaced content .* a\.txt Replace/);
      await store.has(bucket, { 'a.txt': 'old', 'b.txt': 'other' });
      await tab.dialog([]);
      await tab.ended(/Replaced a\.txt/);
      await store.has(bucket, { 'a.txt': 'new', 'b.txt': 'other' });
      await (options.hasHistory ? tab.press('Undo') : tab.dialog(['a.txt', 'Restore version 1']));
      await eventually(() => store.has(bucket, { 'a.txt': 'old', 'b.txt': 'other' }));
    }
  });

  await step('a cancelled upload can be undone, except where a client has written since', async () => {
    writeFiles({ one: 'new', two: 'new', three: 'new' });
    await store.bucket('cancelled', { one: 'old', two: 'old', three: 'old' }, { hasHistory: true });
    await tab.open('/buckets/cancelled/');
    await tab.choose('files', 'one', 'two', 'three');
    await tab.shows('dialog', /Replace 3 files/);
    await tab.run(hold, '/three');
    await tab.dialog([]);
    await tab.shows('.job:first-child', /6 B of 9 B/);
    await eventually(() => store.has('cancelled', { one: 'new', two: 'new', three: 'old' }));
    await store.write('cancelled', { two: 'client' });
    await tab.press('Cancel');
    await tab.ended(/Replaced 2 files.*two A client has changed it too/);
    await tab.run('window.held = undefined');
    await tab.press('Undo');
    await eventually(() => store.has('cancelled', { one: 'old', two: 'client', three: 'old' }));
  });

  await step('an upload of a chosen folder says how to keep empty folders', async () => {
    writeFiles({ 'trip/a': 'one' });
    mkdirSync('trip/empty');
    await store.bucket('chosen');
    await tab.open('/buckets/chosen/');
    await tab.choose('folder', 'trip');
    await tab.shows('.jobs', /Uploaded 1 file\. Browsers leave out empty folders/);
  });
}

async function lists({ tab, store, step }) {
  await step('the list marks a public folder, and makes a selected one private', async () => {
    await store.bucket('www', { 'private/a': '', 'pub/a': '' });
    await store.shell('kvfs bucket access www --read public --folder pub/');
    await tab.open('/buckets/www/');
    await tab.shows('.objects tbody', /^private\/ Measure pub\/ public Measure$/);
    await tab.press('Select pub/');
    await tab.inspect('public-folder');
    await tab.dialog('Make private');
    await tab.shows('.objects tbody', /^private\/ Measure pub\/ Measure$/);
    assert.equal((await store.send('GET', '/www/pub/a', { session: null })).status, 403);
  });

  await step('a deleted folder is marked, and versions sort by their milliseconds, also on a phone', async () => {
    await store.bucket('listed', { 'gone/a': '', 'live/a': '', 'live/b': '' }, { hasVersions: true });
    await store.write('listed', { 'gone/a': null, 'live/a': null });
    for (const [nth, key] of ['k1', 'k2', 'k0'].entries()) {
      const time = String(1_600_000_000_000 + nth);
      await store.ok('PUT', `/listed/${key}`, '', { 'x-amz-kvfs-source': 'elsewhere', 'x-amz-kvfs-source-time': time });
    }
    await tab.open('/buckets/listed/');
    await tab.fill({ deleted: true });
    await tab.shows('.objects tbody', /gone\/ deleted live\/ Measure/);
    await tab.look(390);
    await tab.press('Sort by Changed');
    await tab.shows('.objects .file', /^k0\nk2\nk1$/);
    await tab.inspect('deleted-folder');
    await tab.fill({ deleted: false });
  });
}

async function details({ tab, store, step }) {
  await step('a file has a preview whatever its stored type, or says why not', async () => {
    await store.bucket('shown');
    await put(store, 'shown/dot.gif', GIF, 'binary/octet-stream');
    await put(store, 'shown/a.yaml', 'name: 바다', 'application/octet-stream');
    await put(store, 'shown/a.bin', WAV, 'application/octet-stream');
    await put(store, 'shown/broken.png', 'no image', 'image/png');
    await put(store, 'shown/long.txt', '바'.repeat(9000), 'text/plain');
    await tab.open('/buckets/shown/dot.gif');
    await eventually(async () => assert.equal(await tab.run('document.querySelector(".details img").naturalWidth'), 1));
    const previews = {
      'a.yaml': /name: 바다/,
      'a.bin': /There is no preview for this kind of file/,
      'broken.png': /This browser cannot show this file/,
      'long.txt': /바 The preview shows the first 16\.0 KiB of 26\.4 KiB/,
    };
    for (const [name, text] of Object.entries(previews)) {
      await tab.press(name);
      await tab.shows('.details', text);
    }
    const { scrollWidth, clientWidth } = await tab.run(() => {
      const { scrollWidth, clientWidth } = document.querySelector('.details > pre');
      return { scrollWidth, clientWidth };
    });
    assert.equal(scrollWidth, clientWidth);
    await tab.inspect('long-text');
  });

  await step('the details name who has changed a file, but not to other users', async () => {
    await store.bucket('authored', {}, { hasVersions: true });
    const key = await store.user('ann', '--write authored');
    await store.send('PUT', '/authored/a', { body: 'one', session: await store.signIn(key) });
    await tab.open('/buckets/authored/a');
    await tab.shows('.details .facts', /Changed by \S*ann/);
    await tab.shows('.versions', /by \S*ann/);
    await tab.signIn(key);
    await tab.open('/buckets/authored/a');
    assert.doesNotMatch(await tab.shows('.details', /Versions/), /\bby\b/);
  });
}
