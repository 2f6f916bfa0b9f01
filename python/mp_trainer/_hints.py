"""Rewrites the commands and flags in mp's messages as Python calls and keywords."""

import json
import re
import shlex

# The functions whose first argument means the same as that of the command.
_FUNCTIONS = {
    "train": "train",
    "evaluate": "evaluate",
    "mistakes": "mistakes",
    "attack": "attack",
    "runs table": "table",
    "runs results": "results",
}
_COMMAND = re.compile(r"`(mp [^`]+)`|(?:(?<=: )|(?<=^ {6}))(mp [a-z].*)$")
_FLAG = r"(?<![^\s(])--([a-z][a-z0-9-]*[a-z0-9])(?:([ =])([\w.,/]*\w))?"
_ADVICE = re.compile(r"\b(?:use|pass|add|set|specify|try|with|give|remove) (?=--)")
# After any other flag, a word without digits or capitals continues the sentence.
_TAKES_WORD = ("attack", "background", "device", "fit", "norm", "precision", "recipe", "split", "weights")
_NO_VALUES = ("and", "or", "is", "to", "for", "with", "in", "if", "of", "selects", "applies", "requires")


def translate_message(text: str) -> str:
    """Returns a line of output with Python's spelling of its commands and flags."""
    parts = []
    end = 0
    for match in _COMMAND.finditer(text):
        parts.append(_translate_flags(text[end : match.start()]))
        parts.append(_translate_command(match[1] or match[2]) or match[0])
        end = match.end()
    return "".join([*parts, _translate_flags(text[end:])])


def translate_error(text: str) -> str:
    """Like translate_message, but the statement before the advice stays as mp prints it, for callers that match it."""
    lines = []
    for line in text.split("\n"):
        starts = [match.start() for match in (_ADVICE.search(line), _COMMAND.search(line)) if match]
        start = max(min(starts) - len(": "), 0) if starts else len(line)
        lines.append(line[:start] + translate_message(line[start:]))
    return "\n".join(lines)


def _translate_command(command: str) -> str | None:
    """Returns the call for a command, or None if there is none."""
    name = next((name for name in _FUNCTIONS if command.startswith(f"mp {name} ")), None)
    if name is None or "$'" in command:
        return None
    try:
        words = shlex.split(command.removeprefix(f"mp {name} "))
    except ValueError:
        return None

    arguments = [] if words[0].startswith("-") else [json.dumps(words.pop(0), ensure_ascii=False)]
    while words:
        flag, equals, value = words.pop(0).partition("=")
        if not flag.startswith("--") or flag == "--checkpoint":
            return None
        if not equals:
            value = words.pop(0) if words and not words[0].startswith("--") else "true"
        arguments.append(_format_keyword(flag.removeprefix("--"), value))
    return f"mp_trainer.{_FUNCTIONS[name]}({', '.join(arguments)})"


def _translate_flags(text: str) -> str:
    def translate(match: re.Match[str]) -> str:
        name, separator, word = match.groups()
        if word is None:
            return _format_keyword(name, None)
        is_choice = name in _TAKES_WORD and word not in _NO_VALUES
        if separator == "=" or is_choice or re.search(r"[\dA-Z]|^(none|auto|all)$", word):
            return _format_keyword(name, word)
        return f"{_format_keyword(name, None)} {word}"

    return re.sub(_FLAG, translate, text)


def _format_keyword(flag: str, value: str | None) -> str:
    keyword = flag.replace("-", "_") + "="
    if value is None:
        return keyword
    if value in ("true", "false"):
        return keyword + value.title()
    if re.fullmatch(r"\d+(\.\d+)?(e-?\d+)?", value):
        return keyword + value
    return keyword + json.dumps(value, ensure_ascii=False)
