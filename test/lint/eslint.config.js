// For make lint (style.sh).
const js = require("@eslint/js");
const espree = require("espree"); // eslint's parser
const fs = require("node:fs");
const globals = require("globals");

// wasm_engine.c joins these scripts into one function, so they share its parameters and their names.
const joined = fs.readdirSync("cmd/modules/extensions/wasm").filter((name) => name.endsWith(".js"));
const shared = ["WebAssembly", "input", "output", "scratch", "progress", "code", "native"].map((name) => [name, "readonly"]);
for (const name of joined) {
  const program = espree.parse(fs.readFileSync(`cmd/modules/extensions/wasm/${name}`, "utf8"), { ecmaVersion: 2020 });
  for (const statement of program.body) {
    for (const { id } of statement.declarations ?? [statement].filter((s) => s.id))
      shared.push([id.name, statement.kind === "let" ? "writable" : "readonly"]);
  }
}

module.exports = [
  js.configs.recommended,
  { rules: { "no-unused-vars": ["error", { argsIgnorePattern: "^_" }] } },
  { files: ["test/**"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  { files: ["cmd/modules/console/page/**", "systemd/site/**"], languageOptions: { sourceType: "module", globals: globals.browser } },
  // Runs in JavaScriptCore, which has no globals but those of the language.
  {
    files: ["cmd/modules/extensions/wasm/**"],
    languageOptions: { sourceType: "script", ecmaVersion: 2020, globals: Object.fromEntries(shared) },
    rules: {
      "no-redeclare": ["error", { builtinGlobals: false }],
      "no-unused-vars": ["error", { vars: "local", argsIgnorePattern: "^_" }],
    },
  },
];
