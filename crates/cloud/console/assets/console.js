// Adds live updates, drafts, errors at their fields, certificate files, copy buttons and two keys to
// pages that work without it.
"use strict";

const REFRESH_MILLIS = 2000;
const REFRESH_TIMEOUT_MILLIS = 15000;
const CERTIFICATE_BYTES_MAX = 1 << 20;
const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

const error = document.getElementById("error");
// The fields that the user has changed, by their keys.
const edited = new Map();
let submitted = null;

// The server's latest markup of each live part. A part is replaced only when that changes, so that
// what the user is selecting stays.
const served = new Map([...document.querySelectorAll("[data-live]")].map((part) => [part.id, markup(part)]));

// Leaves out the token that differs in every response.
function markup(part) {
  return part.innerHTML.replace(/name="once" value="\w+"/g, "");
}

function isChoice(field) {
  return field.type === "checkbox" || field.type === "radio";
}

// A name is unique among the visible fields of a page, except in a group of choices.
function keyOf(field) {
  return isChoice(field) ? `${field.name}=${field.value}` : field.name;
}

function fieldsOf(root) {
  return [...root.querySelectorAll("main :is(input, select, textarea)[name]:not([type=hidden])")];
}

// Moves the error to the field that it is about, if the submitted form has that field.
function placeError() {
  const { field: name, action } = error?.dataset ?? {};
  const isOfAction = (form) => !action || [...form.elements].some((it) => it.name === "action" && it.value === action);
  const field = fieldsOf(document).find((it) => it.name === name && isOfAction(it.form));
  if (!field) return null;
  (field.closest(".field") ?? field.form).append(error);
  field.ariaInvalid = "true";
  field.setAttribute("aria-describedby", error.id);
  return field;
}

// Keeps what the user has typed while another form of the page is sent, or a question is answered.
// Passwords are never stored. Nor is a form that forbids autocompletion, unless it was sent and has a
// `base`: the stored value from which the edit began, and by which the server detects a conflict.
function saveDrafts() {
  const allowsDrafts = (form) => form.autocomplete !== "off" || (form === submitted && form.elements.base);
  const isKept = (field) => field.isConnected && field.type !== "password" && allowsDrafts(field.form);
  const draftOf = ([key, { value, checked, form }]) => [key, { value, checked, base: form.elements.base?.value, isSent: form === submitted }];
  const fields = Object.fromEntries([...edited].filter(([, field]) => isKept(field)).map(draftOf));
  sessionStorage.drafts = JSON.stringify({ path: location.pathname, fields });
}

function restoreDrafts() {
  const drafts = JSON.parse(sessionStorage.drafts ?? "{}");
  if (document.querySelector(".question, .gate, #unavailable")) {
    sessionStorage.drafts = JSON.stringify({ ...drafts, wasInterrupted: true });
    return;
  }
  addEventListener("pagehide", saveDrafts);
  if (drafts.path !== location.pathname) return;

  const isUnfinished = (error || drafts.wasInterrupted) && !document.getElementById("notice");
  for (const field of fieldsOf(document)) {
    const draft = drafts.fields[keyOf(field)];
    if (!draft || (draft.isSent && !isUnfinished)) continue;
    if (isChoice(field)) field.checked = draft.checked;
    else field.value = draft.value;
    if (draft.base) field.form.elements.base.value = draft.base;
    edited.set(keyOf(field), field);
  }
}

function showScriptedControls(root) {
  for (const control of root.querySelectorAll("[data-copy], [data-fills]")) control.hidden = false;
}

function update(part, fresh) {
  const focused = document.activeElement;
  served.set(part.id, markup(fresh));
  part.replaceChildren(...fresh.childNodes);
  for (const field of fieldsOf(part)) field.replaceWith(edited.get(keyOf(field)) ?? field);
  showScriptedControls(part);
  placeError();
  if (focused !== document.activeElement) (focused.isConnected ? focused : document.getElementById(focused.id))?.focus();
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
  edited.set(keyOf(area), area);
});

document.addEventListener("input", ({ target }) => {
  target.setCustomValidity?.("");
  if (fieldsOf(document).includes(target)) edited.set(keyOf(target), target);
});

document.addEventListener("click", async ({ target }) => {
  if (!target.matches("[data-copy]")) return;
  const text = target.previousElementSibling;
  getSelection().selectAllChildren(text);
  const copied = await navigator.clipboard?.writeText(text.textContent).then(() => true, () => false);
  target.textContent = copied ? "Copied" : "Selected";
  setTimeout(() => (target.textContent = "Copy"), 1500);
});

// The server refuses a form that is sent again, but a second click would also abort the first request.
document.addEventListener("submit", (event) => {
  submitted = event.target;
  if (submitted.method !== "post") return;
  if (submitted.ariaBusy) event.preventDefault();
  submitted.ariaBusy = "true";
});

// A page from the browser's cache has outdated facts and spent forms.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") document.querySelector("[data-escape]")?.click();
  const search = document.querySelector("[data-search]");
  if (event.key === "/" && search && !event.target.matches("input, textarea, select")) {
    event.preventDefault();
    search.select();
  }
});

// Reloading the page, or going back to it, repeats neither its notice nor the form that led to it.
const address = new URL(location.href);
address.searchParams.delete("done");
history.replaceState(null, "", address);

for (const place of document.querySelectorAll("[data-origin]")) place.textContent = location.origin;
showScriptedControls(document);
restoreDrafts();
placeError()?.focus();
if (served.size) setTimeout(keepLive, REFRESH_MILLIS);
