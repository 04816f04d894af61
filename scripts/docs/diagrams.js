// Draws the Mermaid diagrams of a page of the site. Runs in the browser.
/* global document, mermaid, ResizeObserver */

mermaid.initialize({ startOnLoad: false });

// TypeDoc hides the page while it loads, and Mermaid cannot measure hidden text.
new ResizeObserver((_, observer) => {
  if (document.body.offsetWidth === 0) return;
  observer.disconnect();
  // A white background keeps the diagrams readable in the dark theme.
  for (const { style } of document.querySelectorAll('.mermaid')) style.background = 'white';
  void mermaid.run();
}).observe(document.body);
