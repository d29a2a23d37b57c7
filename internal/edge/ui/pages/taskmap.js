// The map of nodes and tasks: one tab stop, with arrow keys inside. Hovering shows the same details. Tasks are not
// separate elements: the pointer position identifies them.
(() => {
  const picture = document.getElementById('task-map'), find = document.getElementById('find');
  if (!document.getElementById('legend')) return;
  const across = 10; // tasks in a row
  const tip = Object.assign(document.createElement('p'), { id: 'tip', hidden: true });
  tip.setAttribute('role', 'status');
  document.querySelector('main').append(tip);
  picture.tabIndex = 0;
  picture.setAttribute('role', 'application');
  picture.setAttribute('aria-label', 'Nodes and their tasks. Arrow keys move, Enter opens a service. The page of each node lists the same tasks.');
  const words = Object.fromEntries([...document.querySelectorAll('#legend path')].map((p) => [p.getAttribute('class')[0], p.dataset.word]));
  const within = (svg) => {
    const box = svg.getBoundingClientRect(), side = box.width / across;
    return svg.dataset.names.split('\n').map((name, i) => ({
      svg, i, name, side, node: svg.parentNode.id, left: box.left + i % across * side, top: box.top + Math.floor(i / across) * side,
    }));
  };
  const tasks = () => [...picture.querySelectorAll('.tasks')].flatMap(within);
  // The diagram may be redrawn at any time, so a task is identified by its name and its node.
  const again = (task) => {
    const svg = task && document.getElementById(task.node)?.querySelector('.tasks');
    return svg && within(svg).find((t) => t.name === task.name);
  };
  const over = (svg, kind, path) => { // draws above the tasks of a node
    svg.querySelector('.' + kind)?.remove();
    if (!path) return;
    const el = document.createElementNS('http://www.w3.org/2000/svg', 'path');
    el.setAttribute('class', kind);
    el.setAttribute('d', path);
    svg.append(el);
  };
  const square = (i) => 'M' + i % across * 18 + ' ' + Math.floor(i / across) * 18 + 'h18v18h-18z';
  let at, described; // the focused task, and the one whose details are shown
  const describe = (task) => {
    if (described?.svg.isConnected) over(described.svg, 'at');
    described = task;
    tip.hidden = !task;
    if (!task) return;
    over(task.svg, 'at', square(task.i));
    const text = task.name + ' ' + words[task.svg.dataset.marks[task.i]] + ' on ' + document.getElementById(task.node).querySelector('a').textContent;
    if (tip.textContent !== text) tip.textContent = text;
    tip.style.left = Math.max(8, Math.min(task.left, innerWidth - tip.offsetWidth - 8)) + 'px';
    const below = task.top + task.side;
    tip.style.top = (below + tip.offsetHeight + 12 < innerHeight ? below + 6 : task.top - tip.offsetHeight - 6) + 'px';
  };
  const go = (task) => {
    if (!task) return;
    at = task;
    task.svg.scrollIntoView({ block: 'nearest' });
    describe(again(task));
  };
  const open = (task) => { location.href = 'service?name=' + encodeURIComponent(task.name.replace(/\.[^.]*$/, '')); };
  // The next one in a row is the nearest of those above or below.
  const neighbor = (all, from, down) => {
    let best, least = Infinity;
    for (const t of all) {
      const far = (t.top - from.top) * down, off = far * 4 + Math.abs(t.left - from.left);
      if (far > 4 && off < least) [best, least] = [t, off];
    }
    return best;
  };
  picture.addEventListener('focus', () => { if (picture.matches(':focus-visible')) go(again(at) || tasks()[0]); });
  picture.addEventListener('blur', () => describe());
  picture.addEventListener('keydown', (e) => {
    const from = again(at);
    if (!from || e.target !== picture) return;
    if (e.key === 'Enter') open(from);
    if (e.key === 'Escape') describe();
    const all = tasks(), i = all.findIndex((t) => t.name === from.name && t.node === from.node);
    const to = { ArrowRight: () => all[i + 1], ArrowLeft: () => all[i - 1], ArrowDown: () => neighbor(all, from, 1), ArrowUp: () => neighbor(all, from, -1), Home: () => all[0], End: () => all.at(-1) }[e.key];
    if (!to) return;
    e.preventDefault();
    go(to());
  });
  const pointed = (e) => {
    const svg = e.target.closest('.tasks');
    return svg && within(svg).find((t) => e.clientX >= t.left && e.clientX < t.left + t.side && e.clientY >= t.top && e.clientY < t.top + t.side);
  };
  picture.addEventListener('pointermove', (e) => {
    const task = pointed(e);
    if (task?.name !== described?.name || task?.node !== described?.node) describe(task);
  });
  picture.addEventListener('pointerleave', () => describe());
  picture.addEventListener('click', (e) => {
    const task = pointed(e);
    if (task) open(task);
  });
  // A search leaves the tasks that it found as they are, and dims the others.
  const dim = () => {
    const want = find.value.trim().toLowerCase();
    if (want || picture.querySelector('.others')) {
      picture.querySelectorAll('.tasks').forEach((svg) => over(svg, 'others', want && svg.dataset.names.split('\n').map((name, i) => (name.toLowerCase().includes(want) ? '' : square(i))).join('')));
    }
  };
  find.addEventListener('input', dim);
  document.addEventListener('shown', () => {
    dim();
    if (described) describe(again(described));
  });
})();
