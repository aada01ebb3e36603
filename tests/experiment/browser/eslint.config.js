import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  {
    files: ["web/*.js", "walk.js"],
    languageOptions: { globals: globals.browser },
    rules: {
      complexity: ["error", 12],
      curly: "error",
      eqeqeq: "error",
      "no-nested-ternary": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
];
