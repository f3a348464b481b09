import pytest

from console.index.name_search import words_of


@pytest.mark.parametrize(
    ("name", "typed"),
    [
        ("Ng'ang'a", "nganga"), ("Ngʼangʼa", "nganga"), ("Adébáyọ̀", "adebayo"), ("Ɔsɛe Ɗanjuma", "osee danjuma"),
        ("Jean–Luc", "jean luc"), ("A&B (K) Ltd.", "a b k ltd"), (" -* ", ""),
    ],
)  # fmt: skip
def test_a_name_has_the_form_in_which_a_plain_keyboard_types_it(name, typed):
    assert words_of(name) == typed.split()
