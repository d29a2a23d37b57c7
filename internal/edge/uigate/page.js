'use strict';
// Browsers do not send the fragment, which has the code of a link.
(() => {
  const form = document.getElementById('link');
  const submit = () => {
    form.elements.code.value = location.hash.slice(1);
    history.replaceState(null, '', '/');
    document.querySelector('main').hidden = true;
    form.submit();
  };
  addEventListener('hashchange', submit);
  addEventListener('pageshow', (e) => { if (e.persisted) location.reload(); });
  if (location.hash.length > 1 || 'signedIn' in form.dataset) submit();
})();
