// The logarithmic axis and the smoothing of charts.

// logRange leaves a margin around positive values.
export function logRange(low, high) {
  if (low == null) return [1, 10];
  const margin = high > low ? (high / low) ** 0.06 : 2;
  return [low / margin, high * margin];
}

// logTicks returns round values between low and high: evenly spaced within a narrow range, else fewer of each decade
// the more decades there are.
export function logTicks(low, high) {
  const decades = Math.log10(high / low);
  const ticks = [];
  if (decades < 0.5) {
    const unit = 10 ** Math.floor(Math.log10((high - low) / 5));
    const step = [1, 2, 5, 10].map(n => n * unit).find(s => (high - low) / s <= 6);
    for (let i = Math.ceil(low / step); i * step <= high; i++) ticks.push(i * step);
    return ticks;
  }
  const mantissas = decades < 1.2 ? [1, 1.5, 2, 3, 5, 7] : decades < 2.5 ? [1, 2, 5] : [1];
  for (let power = Math.floor(Math.log10(low)); 10 ** power <= high; power += Math.ceil(decades / 6)) {
    ticks.push(...mantissas.map(n => n * 10 ** power));
  }
  return ticks.filter(v => low <= v && v <= high);
}

export const formatLogTick = v => (v < 1e-3 ? Number(v.toPrecision(3)).toExponential() : String(Number(v.toPrecision(6))));

// withoutNonPositive removes the values that a logarithmic axis cannot show.
export const withoutNonPositive = ([x, ...columns]) => [x, ...columns.map(column => column.map(v => (v > 0 ? v : null)))];

// smooth returns the debiased exponential moving average of a column, as TensorBoard does. A weight of 0 changes nothing.
// A point counts by its distance along x from the previous one, so an epoch's short last report does not distort the line.
export function smooth(x, column, weight) {
  let sum = 0;
  let total = 0;
  return column.map((v, i) => {
    if (v == null) return null;
    const width = Math.max(x[i] - (x[i - 1] ?? 0), 1e-9);
    sum = sum * weight + width * v;
    total = total * weight + width;
    return weight === 0 ? v : sum / total;
  });
}

// watchSmoothing calls onChange when the page's smoothing slider moves. It returns a function that reads the weight.
export function watchSmoothing(onChange) {
  const slider = document.getElementById('smoothing');
  const showValue = () => {
    document.getElementById('smoothing-value').textContent = slider.valueAsNumber.toFixed(2);
  };
  slider.addEventListener('input', () => {
    showValue();
    onChange();
  });
  showValue();
  return () => slider.valueAsNumber;
}
