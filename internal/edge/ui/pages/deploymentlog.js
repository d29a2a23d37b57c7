// Shows the log of a deployment, and follows it until the deployment has ended.
(() => {
  if (document.body.dataset.page !== 'deployment') return;
  const $ = (id) => document.getElementById(id);
  const blockSize = 16 << 10; // the browser lays out only the blocks in view
  const most = 4 << 20; // beyond this, the log is read again: the manager keeps only its beginning and its end
  let box, attempt, offset, size, due = 0, changes = 0;

  // A block ends with a line, unless that is much too long.
  const append = (text) => {
    for (let at = 0; at < text.length;) {
      let block = box.lastElementChild;
      const has = block?.textContent ?? '';
      if (!block || has.length >= (has.endsWith('\n') ? blockSize : 2 * blockSize)) block = box.appendChild(document.createElement('div'));
      let end = Math.min(text.indexOf('\n', at + blockSize) + 1 || text.length, at + 2 * blockSize);
      if (text.codePointAt(end - 1) > 0xffff) end++; // keeps a surrogate pair together
      block.append(text.slice(at, end));
      block.style.containIntrinsicBlockSize = 'auto ' + block.textContent.split('\n').length + 'lh';
      at = end;
    }
    size += text.length;
  };
  const note = (text) => { if ($('log-note') && $('log-note').textContent !== text) $('log-note').textContent = text; };
  // It returns how long to wait for the next part.
  const read = async () => {
    if (box !== $('log-text') || size > most) [box, attempt, offset, size] = [$('log-text'), '', 0, 0];
    const answer = await fetch(box.dataset.source + '&' + new URLSearchParams({ attempt, offset }));
    if (!answer.ok) throw new Error(answer.headers.get('Content-Type')?.includes('json') ? (await answer.json()).message : await answer.text());
    const part = await answer.json();
    const follows = box.scrollHeight - box.scrollTop - box.clientHeight < 30;
    if (part.attempt !== attempt || !offset) {
      box.replaceChildren();
      size = 0;
    }
    ({ attempt, offset } = part);
    append(part.text);
    if (follows) box.scrollTop = box.scrollHeight;
    note(part.missing ? part.missing + '.' : size ? '' : part.open ? 'Waiting for output…' : 'This deployment has no output.');
    return part.open ? 500 : part.missing ? 10000 : Infinity;
  };
  const tick = async () => {
    const resting = document.hidden || $('pause').getAttribute('aria-pressed') === 'true' || document.body.matches('.stale');
    if ($('log-text') && !resting && Date.now() >= due) {
      const before = changes;
      const wait = await read().catch((e) => {
        note('Cannot read the log: ' + e.message);
        return 3000;
      });
      due = changes === before ? Date.now() + wait : 0;
    }
    setTimeout(tick, 250);
  };
  // A retry opens the deployment again.
  document.addEventListener('shown', () => { [due, changes] = [0, changes + 1]; });
  tick();
})();
