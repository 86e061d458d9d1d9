// Adds live updates, certificate files, copy buttons and two keys to pages that work without it.
"use strict";

const REFRESH_MILLIS = 2000;
const REFRESH_TIMEOUT_MILLIS = 15000;
const RESUBMIT_MILLIS = 5000;
const CERTIFICATE_BYTES_MAX = 1 << 20;
const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

// The server's latest markup of each live part. A part is replaced only when that changes, so that
// what the user is typing or selecting stays.
const served = new Map([...document.querySelectorAll("[data-live]")].map((part) => [part.id, markup(part)]));

// Leaves out the input that the server repeats after a rejected form.
function markup(part) {
  return part.innerHTML.replace(/(<textarea[^>]*>)[^<]*/g, "$1");
}

function showScriptedControls(root) {
  for (const control of root.querySelectorAll("[data-copy], [data-fills]")) control.hidden = false;
}

function update(part, fresh) {
  const focused = part.contains(document.activeElement) && document.activeElement.id;
  served.set(part.id, markup(fresh));
  part.replaceChildren(...fresh.childNodes);
  showScriptedControls(part);
  if (focused) document.getElementById(focused)?.focus();
}

async function refresh() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(REFRESH_TIMEOUT_MILLIS) });
  // The session has ended.
  if (response.redirected) return location.assign(response.url);
  if (!response.ok) throw new Error(response.statusText);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  for (const [id, previous] of served) {
    const fresh = page.getElementById(id);
    if (fresh && markup(fresh) !== previous) update(document.getElementById(id), fresh);
  }
}

async function keepLive() {
  if (!document.hidden) {
    const current = await refresh().then(() => true, () => false);
    document.getElementById("stale").hidden = current;
    document.body.classList.toggle("stale", !current);
  }
  setTimeout(keepLive, REFRESH_MILLIS);
}

// Returns only the certificates of a PEM or DER file, so that a key beside them is never sent.
function certificates(bytes) {
  // Dropping the zero bytes turns ASCII in UTF-16 into plain ASCII.
  const text = new TextDecoder("latin1").decode(bytes.filter((byte) => byte !== 0));
  const blocks = text.match(PEM_CERTIFICATE);
  if (blocks) return blocks.join("\n");
  // A certificate begins with two SEQUENCE tags and a version; a key or a PKCS#12 file does not.
  if (bytes[0] !== 0x30 || bytes[1] !== 0x82 || bytes[4] !== 0x30) return "";
  const content = 6 + (bytes[5] & 0x80 ? bytes[5] & 0x7f : 0);
  const isVersion1 = bytes[content] === 0x02 && bytes[content + 1] > 1;
  if (bytes[content] !== 0xa0 && !isVersion1) return "";
  const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return `-----BEGIN CERTIFICATE-----\n${base64.replace(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----`;
}

document.addEventListener("change", async ({ target }) => {
  const file = target.dataset.fills && target.files[0];
  if (!file) return;
  const area = document.getElementById(target.dataset.fills);
  area.value = file.size > CERTIFICATE_BYTES_MAX ? "" : certificates(new Uint8Array(await file.arrayBuffer()));
  area.setCustomValidity(area.value ? "" : `${file.name} contains no certificate in PEM or DER format.`);
  area.reportValidity();
});

document.addEventListener("input", ({ target }) => target.setCustomValidity?.(""));

document.addEventListener("click", async ({ target }) => {
  if (!target.matches("[data-copy]")) return;
  const text = target.previousElementSibling;
  getSelection().selectAllChildren(text);
  const copied = await navigator.clipboard?.writeText(text.textContent).then(() => true, () => false);
  target.textContent = copied ? "Copied" : "Selected";
  setTimeout(() => (target.textContent = "Copy"), 1500);
});

// A double click must not create two HSMs or keys.
document.addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (event.target.ariaBusy) event.preventDefault();
  event.target.ariaBusy = "true";
  setTimeout(() => (event.target.ariaBusy = null), RESUBMIT_MILLIS);
});

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") document.querySelector("[data-escape]")?.click();
  const search = document.querySelector("[data-search]");
  if (event.key === "/" && search && !event.target.matches("input, textarea, select")) {
    event.preventDefault();
    search.select();
  }
});

// Reloading or sharing the page does not repeat its notice.
const address = new URL(location.href);
if (address.searchParams.has("done")) {
  address.searchParams.delete("done");
  history.replaceState(null, "", address);
}

// Nor does reloading send a form again whose result is shown only once.
if (document.querySelector("[data-once]")) history.replaceState(null, "", address);

for (const place of document.querySelectorAll("[data-origin]")) place.textContent = location.origin;
showScriptedControls(document);
if (served.size) setTimeout(keepLive, REFRESH_MILLIS);
