// Numbers and times, in the reader's language and zone. What is not known is a dash.

const whole = new Intl.NumberFormat(undefined, { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat(undefined, { maximumSignificantDigits: 3 });
const timeOfDay = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const dateAndTime = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });

const known = (format) => (value) => (value == null ? "–" : format(value));

export const count = known(whole.format);
export const percent = known((share) => `${short.format(100 * share)} %`);
export const clock = known(timeOfDay.format);
export const moment = known(dateAndTime.format);

const UNITS = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"], [1000, "s"]];

export const duration = known((ms) => {
  const [size, unit] = UNITS.find(([size]) => ms >= size) ?? [1, "ms"];
  return `${short.format(ms / size)} ${unit}`;
});
