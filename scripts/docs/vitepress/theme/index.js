import DefaultTheme from 'vitepress/theme';

import JoinPicture from './JoinPicture.vue';
import MermaidDiagram from './MermaidDiagram.vue';
// oxlint-disable-next-line import/no-unassigned-import
import './style.css';

export default {
  extends: DefaultTheme,
  enhanceApp({ app }) {
    app.component('JoinPicture', JoinPicture).component('MermaidDiagram', MermaidDiagram);
  },
};
