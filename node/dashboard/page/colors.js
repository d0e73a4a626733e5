//! Colours of services and states. Red is for failures alone.

/** Looks of a task, in the order of its lifecycle. */
export const WAITING = 0;
export const STARTING = 1;
export const RUNNING = 2;
export const OUTDATED = 3;
export const STOPPING = 4;

/** Share of a cell's side that a look fills: states differ in shape too, not in colour alone. */
export const FILL = [0.3, 0.5, 1, 1, 0.5];

/**
 * Hue, added lightness and factor of the chroma. Hues alone are too few to tell a dozen services apart.
 * @type {[number, number, number][]}
 */
const PALETTE = [
  [258, -0.05, 1.3],
  [62, 0.08, 1.2],
  [150, 0, 1.2],
  [318, -0.04, 1.5],
  [205, 0.12, 0.9],
  [102, 0.18, 1.25],
  [352, 0.13, 0.9],
  [288, -0.2, 1.2],
  [60, -0.15, 0.7],
  [195, -0.15, 0.65],
  [288, 0.1, 0.8],
  [125, -0.2, 0.85],
];
/** Turn of all hues for each further dozen, in degrees. */
const TURN = 9;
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
    [0.7, 0.13],
    [0.7, 0.13],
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
  const [hue, lighter, vivid] = PALETTE[service % PALETTE.length] ?? [0, 0, 1];
  const turn = (Math.floor(service / PALETTE.length) % 3) * TURN;
  // Pale looks keep their lightness.
  const shift = (/** @type {number} */ look) => (look === RUNNING || look === STARTING ? lighter : 0);
  return tones(isDark).map(([lightness, chroma], look) => rgb(lightness + shift(look), chroma * vivid, hue + turn));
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
