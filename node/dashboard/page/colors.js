//! Colours of the picture. Services differ in hue with equal lightness, so that none stands out; red is
//! for failures alone.

/** Looks of a task, in the order of its lifecycle. */
export const WAITING = 0;
export const STARTING = 1;
export const RUNNING = 2;
export const OUTDATED = 3;
export const STOPPING = 4;

/** Share of a cell's side that a look fills: states differ in shape too, not in colour alone. */
export const FILL = [0.3, 0.5, 1, 1, 0.5];

/** Hues in degrees: from amber to magenta, without the reds. */
const FIRST_HUE = 62;
const HUES = 278;
const GOLDEN_RATIO = 0.618034;
/** Hues of the states: amber, blue, green, green, grey. */
const STATE_HUES = [80, 250, 155, 155, 0];

/**
 * Lightness and chroma of each look.
 * @type {{ light: [number, number][], dark: [number, number][] }}
 */
const TONES = {
  light: [
    [0.78, 0.08],
    [0.66, 0.13],
    [0.66, 0.13],
    [0.86, 0.05],
    [0.8, 0.02],
  ],
  dark: [
    [0.6, 0.08],
    [0.74, 0.13],
    [0.74, 0.13],
    [0.43, 0.05],
    [0.45, 0.02],
  ],
};

/**
 * Converts a colour of the OKLCH space, in which equal lightness looks equal, to `rgb()`.
 * @param {number} lightness from 0 to 1
 * @param {number} chroma
 * @param {number} hue in degrees
 * @returns {string}
 */
export function rgb(lightness, chroma, hue) {
  const angle = (hue * Math.PI) / 180;
  const a = chroma * Math.cos(angle);
  const b = chroma * Math.sin(angle);
  const l = (lightness + 0.3963377774 * a + 0.2158037573 * b) ** 3;
  const m = (lightness - 0.1055613458 * a - 0.0638541728 * b) ** 3;
  const s = (lightness - 0.0894841775 * a - 1.291485548 * b) ** 3;
  const linear = [
    4.0767416621 * l - 3.3077115913 * m + 0.2309699292 * s,
    -1.2684380046 * l + 2.6097574011 * m - 0.3413193965 * s,
    -0.0041960863 * l - 0.7034186147 * m + 1.707614701 * s,
  ];
  const parts = linear.map((value) => {
    const bounded = Math.min(1, Math.max(0, value));
    const encoded = bounded <= 0.0031308 ? 12.92 * bounded : 1.055 * bounded ** (1 / 2.4) - 0.055;
    return Math.round(encoded * 255);
  });
  return `rgb(${parts.join(" ")})`;
}

/**
 * Returns the colours of a service, one for each look.
 * @param {number} service
 * @param {boolean} isDark
 * @returns {string[]}
 */
export function ofService(service, isDark) {
  const hue = FIRST_HUE + ((service * GOLDEN_RATIO) % 1) * HUES;
  return tones(isDark).map(([lightness, chroma]) => rgb(lightness, chroma, hue));
}

/**
 * Returns the colours of the states, one for each look.
 * @param {boolean} isDark
 * @returns {string[]}
 */
export function ofStates(isDark) {
  return tones(isDark).map(([lightness, chroma], look) => rgb(lightness, chroma, STATE_HUES[look] ?? 0));
}

/** @param {boolean} isDark */
function tones(isDark) {
  return isDark ? TONES.dark : TONES.light;
}
