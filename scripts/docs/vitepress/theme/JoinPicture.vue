<!-- Three servers before a join, and four after it. A letter is a quarter of the keys. -->
<script setup>
const QUARTERS = ['A', 'B', 'C', 'D'];
const STAGES = [
  { title: 'Before: each server holds everything', servers: ['ABCD', 'ABCD', 'ABCD'] },
  { title: 'After: each holds three quarters', servers: ['BCD', 'ACD', 'ABD', 'ABC'] },
];
</script>

<template>
  <svg class="chart join" viewBox="0 0 420 384" role="img">
    <title>A fourth server joins, and takes one quarter from each of the three others.</title>
    <g v-for="({ title, servers }, at) in STAGES" :transform="`translate(12 ${at * 186 + 26})`">
      <text class="title">{{ title }}</text>
      <g v-for="(held, n) in servers" :transform="`translate(${n * 101} 12)`">
        <rect class="server" :class="{ new: n === 3 }" width="93" height="146" rx="8" />
        <text x="46.5" y="21">server {{ n + 1 }}</text>
        <g
          v-for="(quarter, row) in QUARTERS"
          :class="held.includes(quarter) ? quarter : 'moved'"
          :transform="`translate(8 ${row * 28 + 31})`"
        >
          <template v-if="held.includes(quarter) || n < 3">
            <rect width="77" height="23" rx="4" />
            <text x="38.5" y="16">{{ held.includes(quarter) ? quarter : `${quarter} → 4` }}</text>
          </template>
        </g>
      </g>
    </g>
    <g class="moved" transform="translate(315 38)">
      <rect width="93" height="146" rx="8" />
      <text x="46.5" y="68">server 4</text>
      <text x="46.5" y="86">joins</text>
    </g>
  </svg>
</template>

<style scoped>
text {
  fill: var(--text);
  font-size: 13px;
  text-anchor: middle;
}
.title {
  font-size: 15px;
  font-weight: 600;
  text-anchor: start;
}
.server {
  fill: var(--sunken);
}
.new {
  stroke: var(--accent);
  stroke-width: 2;
}
.A {
  fill: var(--accent);
}
.B {
  fill: var(--good);
}
.C {
  fill: var(--warning);
}
.D {
  fill: var(--muted);
}
:is(.A, .B, .C, .D) text {
  fill: var(--on-accent);
  font-weight: 600;
}
.moved rect {
  fill: none;
  stroke: var(--muted);
  stroke-dasharray: 3 3;
}
</style>
