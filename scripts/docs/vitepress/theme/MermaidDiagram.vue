<!-- Draws a Mermaid diagram in the colours of the site, and again when the theme changes. -->
<script>
import url from '@mermaid-js/tiny/dist/mermaid.tiny.js?url';

/** A diagram shrinks to this share of its size. On a narrower screen, it scrolls. */
const LEAST_SCALE = 0.53;
let loading;
let drawn = 0;

/** Only pages with a diagram load Mermaid, because it has 2.5 MB. */
function loadMermaid() {
  return (loading ??= new Promise((onload, onerror) => {
    document.head.append(
      Object.assign(document.createElement('script'), { src: url, onload, onerror }),
    );
  }));
}

function optionsOf(darkMode) {
  const style = getComputedStyle(document.documentElement);
  const [card, sunken, edge, text, muted, accent] = 'card sunken edge text muted accent'
    .split(' ')
    .map((name) => style.getPropertyValue(`--${name}`).trim());
  return {
    startOnLoad: false,
    theme: 'base',
    fontFamily: 'system-ui, sans-serif',
    fontSize: 15,
    themeVariables: {
      darkMode,
      fontSize: '15px',
      background: card,
      primaryColor: sunken,
      primaryBorderColor: accent,
      primaryTextColor: text,
      lineColor: muted,
      actorLineColor: edge,
      edgeLabelBackground: card,
      clusterBkg: card,
      clusterBorder: edge,
      titleColor: text,
      noteBkgColor: sunken,
      noteBorderColor: edge,
      noteTextColor: text,
    },
    flowchart: { nodeSpacing: 24, padding: 10 },
    sequence: { wrap: true, width: 116, actorMargin: 12, diagramMarginX: 4, mirrorActors: false },
  };
}
</script>

<script setup>
import { useData } from 'vitepress';
import { onMounted, ref, watch } from 'vue';

const props = defineProps({ source: String });
const { isDark } = useData();
const figure = ref();

async function draw() {
  await loadMermaid();
  const { mermaid } = window;
  mermaid.initialize(optionsOf(isDark.value));
  const { svg } = await mermaid.render(`diagram-${drawn++}`, decodeURIComponent(props.source));
  // The reader may have left the page meanwhile.
  if (!figure.value) return;
  figure.value.innerHTML = svg;
  const { style, viewBox } = figure.value.firstElementChild;
  style.minWidth = `${viewBox.baseVal.width * LEAST_SCALE}px`;
}

onMounted(() => watch(isDark, draw, { immediate: true, flush: 'post' }));
</script>

<template>
  <figure ref="figure" class="diagram" tabindex="0" />
</template>
