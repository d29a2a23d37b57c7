'use strict';
(async () => {
  const code = location.hash.slice(1);
  history.replaceState(null, '', '/');
  const answer = await fetch('/', { method: 'POST', body: new URLSearchParams({ code }) });
  const text = await answer.text();
  if (answer.ok) location.replace(text);
  else document.getElementById('text').textContent = text;
})();
