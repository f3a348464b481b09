"""Measures sanctions screening on generated people: its speed, its recall and its false matches.

The people follow several naming traditions, and their names are written in different ways.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from dataclasses import dataclass, field
from datetime import date, timedelta
from itertools import accumulate
from typing import Any, NamedTuple

from kibubu.compliance.v1 import compliance_pb2

from console.compliance.sanctions.entries import Born, make_entry, years
from console.compliance.sanctions.matching import Listed, Matcher, Subject
from console.compliance.sanctions.subjects import subject_of
from kibubu_shared.admin.vocabulary import AccountKind

TUNING, REPORTED = 0, 1
Spellings = tuple[str, ...]  # of one name; the first is the usual one


class Tradition(NamedTuple):
    given: str  # names separated by spaces, each with its other spellings after a slash
    family: str
    syllables: str
    syllable_count: tuple[int, int]
    endings: str
    rare_shares: tuple[float, float]  # of the given names, and of the family names
    word_counts: tuple[int, ...]
    customer_share: int
    list_share: int


_MUSLIM = (
    "Mohamed/Muhammad/Mohammed/Maxamed/محمد Ahmed/Ahmad/Axmed/أحمد Ali/Aly/Cali/علي Hassan/Hasan/Xasan/حسن "
    "Hussein/Husayn/Hocine/حسين Ibrahim/Ebrahim/Brahim/إبراهيم Omar/Umar/Oumar/عمر "
    "Abdullahi/Abdallah/Abd-Allah/عبدالله "
    "Yusuf/Youssef/Yousif/يوسف Osman/Uthman/Ousmane/عثمان Abdirahman/Abd-al-Rahman/Abderrahmane/عبدالرحمن "
    "Said/Saeed/Sayid/سعيد Khalid/Khaled/Halid/خالد Mustafa/Moustapha/Mostafa/مصطفى Ismail/Ismael/Esmail/إسماعيل "
    "Suleiman/Sulayman/Souleymane/سليمان Jamal/Djamel/Gamal/جمال Rashid/Rachid/Rasheed/رشيد Salim/Saleem/Selim/سليم "
    "Abdulaziz/Abdel-Aziz/Abdiaziz/عبدالعزيز Mahmoud/Mahmud/Mahamoud/محمود Qasim/Kassim/Kacem/قاسم "
    "Tariq/Tarek/Tarik/طارق Yahya/Yahia/Yehia/يحيى Idris/Idriss/Edris/إدريس Bashir/Bachir/Basheer/بشير "
    "Faisal/Faysal/Feisal/فيصل Hamza/Hamzah/Hamzeh/حمزة Nasser/Nasir/Nacer/ناصر Yasin/Yassine/Yaseen/ياسين "
    "Fatuma/Fatima/Fatimah/فاطمة Amina/Aminah/Ameena/أمينة Khadija/Khadidja/Hadija/خديجة Aisha/Aicha/Ayesha/عائشة "
    "Zakaria/Zakariya/Zekeriya/زكريا Harun/Haroun/Haroon/هارون Musa/Moussa/Mousa/موسى Issa/Isa/Eissa/عيسى "
    "Jibril/Djibril/Gibril/جبريل Sharif/Cherif/Shareef/شريف"
)
_CHRISTIAN = (
    "John/Jon Peter/Petre Mary/Marie Joseph/Josef Grace James David/Daudi Esther/Ester Stephen/Steven "
    "Elizabeth/Elisabeth Samuel/Samwel Daniel/Danel Philip/Phillip Catherine/Katherine Michael/Micheal Anne/Ann "
    "Geoffrey/Jeffrey "
    "Emmanuel/Emanuel Sarah/Sara Isaac/Isack Ruth Paul/Paulo Rebecca/Rebeka Nicholas/Nicolas Lucy/Lucie Moses "
    "Christopher/Cristopher Agnes/Agness Dennis/Denis Judith"
)
TRADITIONS = {
    "East African": Tradition(
        _CHRISTIAN,
        "Otieno/Otiyeno Kamau Mwangi Ochieng/Ochieng' Wanjiku/Wanjikũ Njoroge Odhiambo/Odiambo Mutua Kiprop Wafula "
        "Achieng/Acheng Kariuki/Kariũki Okello/Okelo Chebet/Jebet Nyambura Onyango Mugisha Kiptoo/Kipto Wekesa Mutiso",
        "ka ki ku ma mu mwa na nya nyo wa we ri ro to che mbo nge ga gi la li se si te ndu bu o a ko ke",
        (3, 4), "", (0.3, 0.7), (2, 3, 3), 45, 10,
    ),
    "Arabic and Somali": Tradition(
        _MUSLIM, _MUSLIM, "ba da fa ha ja kha ma na qa ra sa sha ta wa za bir dal har mud sur lim kar",
        (2, 4), "i ani awi d m r", (0.3, 0.6), (2, 3, 3, 3, 4), 20, 45,
    ),
    "West African": Tradition(
        "Oluwaseun/Oluwa-Seun Chinedu Adébáyọ̀/Adebayo Ngozi Chukwuemeka/Chukwu-Emeka Babatunde/Baba-Tunde Kwame/Kwamé "
        "Ifeanyi Folasade/Folashade Kofi/Koffi Mamadou/Mamadu Sékou/Seku Temitope Nnamdi/Namdi Amadou/Amadu "
        "Olusegun/Olushegun Kwaku/Kouakou Uchenna Aminata/Aminatou Ɗanjuma/Danjuma",
        "Okafor Adeyemi Diallo/Jallow Traoré/Traore Mensah/Mensa Okonkwo Ouédraogo/Wedraogo Balogun Cissé/Sisse Eze "
        "Touré/Ture Ogunleye Coulibaly/Kulibali Nwosu Ndiaye/N'Diaye Owusu",
        "ade ola olu oko nwa chi ogun ba yo mi de la ke fo so ji bi wa le ze du ka",
        (3, 4), "", (0.5, 0.7), (2, 3, 3), 22, 5,
    ),
    "French and Portuguese": Tradition(
        "José/Jose João/Joao François/Francois Jean-Pierre/Jeanpierre Maria/Marie António/Antonio Thérèse/Teresa "
        "Luís/Luiz Hélène/Helene Manuel/Manoel André/Andre Conceição/Conceicao Sébastien/Sebastian Inês/Inez "
        "Frédéric/Frederick Tomás/Thomas Benoît/Benoit Filipe/Felipe",
        "Silva/da-Silva Santos/dos-Santos Martin Fernandes/Fernandez Lefèvre/Lefebvre Gonçalves/Goncalves "
        "Dubois/Du-Bois Sousa/Souza Moreau/Moraux Rodrigues/Rodriguez Gauthier/Gautier Pereira/Perreira",
        "bar cor dal fer gui lam mon ner pel quin ros tal ver bri cha lo ma ti",
        (2, 3), "eira ier ard es eau", (0.3, 0.8), (2, 3, 3, 4), 9, 15,
    ),
    "Slavic": Tradition(
        "Aleksandr/Alexander/Oleksandr/Александр Sergei/Sergey/Serhiy/Сергей Dmitri/Dmitriy/Dmytro/Дмитрий "
        "Yuri/Iouri/Jurij/Юрий Yevgeny/Evgenii/Jewgeni/Евгений Mikhail/Michail/Mykhailo/Михаил "
        "Andrei/Andrey/Andriy/Андрей Nikolai/Nikolay/Nicolai/Николай Natalia/Natalya/Nataliya/Наталья "
        "Yelena/Elena/Olena/Елена Viktor/Victor/Wiktor/Виктор Aleksei/Alexey/Oleksiy/Алексей "
        "Maksim/Maxim/Maksym/Максим Tatiana/Tatyana/Tetiana/Татьяна Grigori/Grigoriy/Hryhoriy/Григорий "
        "Vasili/Vasily/Wassili/Василий",
        "Ivanov/Ivanoff/Iwanow/Иванов Kuznetsov/Kouznetsov/Kusnezow/Кузнецов Shevchenko/Chevtchenko/Шевченко "
        "Sokolov/Sokoloff/Соколов Zhukov/Joukov/Жуков Fyodorov/Fedorov/Фёдоров Volkov/Wolkow/Волков "
        "Zaitsev/Zaytsev/Зайцев",
        "bor vas gor dub zhar kras lev mir nov pol rud sta khol cher shu ko li te",
        (2, 3), "ov in enko sky ev", (0.1, 0.9), (2, 3, 3), 2, 17,
    ),
    "Chinese": Tradition(
        "Wei/伟 Ming/明 Jun/Chun/军 Hua/Hwa/华 Xiao/Hsiao/小 Jian/Chien/建 Ping/平 Hong/Hung/红 Yong/Yung/勇 Lei/磊 "
        "Qiang/Chiang/强 Fang/芳 Guo/Kuo/国 Zhi/Chih/志 Jing/Ching/静 Tao/涛 Dong/Tung/东 Mei/美 Feng/峰 Xin/Hsin/新 "
        "Yan/Yen/燕 Hai/海 Gang/Kang/刚 Lan/兰 Wen/文 Bo/Po/波 Rong/Jung/荣 Shan/山",
        "Wang/Wong/王 Li/Lee/李 Zhang/Chang/张 Liu/Lau/刘 Chen/Chan/陈 Yang/Yeung/杨 Huang/Hwang/黄 Zhao/Chao/赵 "
        "Wu/Woo/吴 Zhou/Chou/周 Xu/Hsu/徐 Sun/孙 Zhu/Chu/朱 Lin/Lam/林 Gao/Kao/高 Luo/Lo/罗",
        "b ch d f g h j k l m n p q r s sh t w x y z zh",
        (1, 1), "a ai an ang ao e ei en eng i ian iao in ing ong ou u uan ui un uo", (0.7, 0.3), (2, 3, 3, 3), 2, 8,
    ),
}  # fmt: skip


class Person(NamedTuple):
    tradition: str
    names: tuple[Spellings, ...]
    birth_date: str

    @property
    def name(self) -> str:
        return " ".join(one[0] for one in self.names)


class People:
    """A seeded source of people from one half of the tables. Earlier names in a table are more common.

    No real person is used. Common names come from the short tables below, and rare ones are made of syllables. The
    tables are dealt into two halves: the matcher was tuned on one, and figures are reported for the other.
    """

    def __init__(self, half: int, seed: int) -> None:
        self.random = random.Random(f"{half}/{seed}")
        self._tables: dict[str, tuple[list[Spellings], list[float]]] = {}
        for table in (table for one in TRADITIONS.values() for table in (one.given, one.family)):
            names = [tuple(one.split("/")) for one in table.split()[half::2]]
            self._tables[table] = names, list(accumulate(1 / (rank + 3) for rank in range(len(names))))

    def person(self, *, is_listed: bool = False) -> Person:
        shares = [one.list_share if is_listed else one.customer_share for one in TRADITIONS.values()]
        (label,) = self.random.choices(list(TRADITIONS), shares)
        tradition = TRADITIONS[label]
        count = self.random.choice(tradition.word_counts)
        names = [self._name(tradition, is_family=at == count - 1) for at in range(count)]
        if count > 2 and label == "East African":
            names[1] = self._name(tradition, is_family=True)
        born = date(1950, 1, 1) + timedelta(self.random.randrange(55 * 365))
        return Person(label, tuple(names), born.isoformat())

    def _name(self, tradition: Tradition, *, is_family: bool) -> Spellings:
        if self.random.random() >= tradition.rare_shares[is_family]:
            names, weights = self._tables[tradition.family if is_family else tradition.given]
            return self.random.choices(names, cum_weights=weights)[0]
        syllables = self.random.choices(tradition.syllables.split(), k=self.random.randint(*tradition.syllable_count))
        return (("".join(syllables) + self.random.choice(tradition.endings.split() or [""])).capitalize(),)

    def written_differently(self, person: Person) -> str:
        """Return the name as somebody else might record it: respelt, and perhaps shortened, reordered or mistyped."""
        chance = self.random.random
        words = [self.random.choice(one) if chance() < 0.5 else one[0] for one in person.names]
        if len(words) > 2 and chance() < 0.25:
            words.pop(self.random.randrange(1, len(words) - 1))
        if chance() < 0.3:
            words.insert(0, words.pop())
        if chance() < 0.25 and len(word := words[at := self.random.randrange(len(words))]) > 3 and word.isascii():
            place, letter = self.random.randrange(1, len(word) - 1), self.random.choice("abdeghiklmnorstu")
            slips = (word[place + 1 :], letter + word[place + 1 :], word[place + 1] + word[place] + word[place + 2 :])
            words[at] = word[:place] + self.random.choice(slips)
        return " ".join(words)


CUSTOMERS, LISTED_NAMES = 1_000_000, 20_000
_TITLES = {
    "recall": "recall", "recall_undated_entry": "undated entry", "recall_year_off": "a year off",
    "recall_seven_years_off": "7 years off", "recall_name_only": "name only", "false_matches": "false matches",
    "namesakes": "namesakes", "false_matches_verified": "verified", "false_matches_name_only": "name only",
}  # fmt: skip
_PAGE, _NAME_ONLY_MAX = 1_000, 50_000


@dataclass
class Rate:
    """How many of some people matched, by naming tradition."""

    tried: Counter[str] = field(default_factory=Counter)
    matched: Counter[str] = field(default_factory=Counter)

    def count(self, person: Person, *, has_matched: bool) -> None:
        self.tried[person.tradition] += 1
        self.matched[person.tradition] += has_matched

    def percent(self, tradition: str) -> float:
        return round(100 * self.matched[tradition] / max(self.tried[tradition], 1), 2)


@dataclass
class ScreeningResult:
    customers: int
    listed_names: int
    cpu_s: float = 0.0  # for indexing the list, decoding the ledger's pages and matching
    wall_s: float = 0.0
    rates: dict[str, Rate] = field(default_factory=lambda: {name: Rate() for name in _TITLES})

    def as_json(self) -> dict[str, Any]:
        percent = {one: {name: rate.percent(one) for name, rate in self.rates.items()} for one in TRADITIONS}
        sizes = {"customers": self.customers, "listed_names": self.listed_names}
        return sizes | {"cpu_s": round(self.cpu_s, 1), "wall_s": round(self.wall_s, 1), "percent": percent}

    def lines(self) -> list[str]:
        rows = [("naming tradition", *_TITLES.values())]
        rows += [(one, *(f"{rate.percent(one):.2f} %" for rate in self.rates.values())) for one in TRADITIONS]
        return [
            f"{self.customers:,} customers against {self.listed_names:,} names: {self.cpu_s:.1f} s of CPU, "
            f"{self.wall_s:.1f} s elapsed",
            *(f"{label:22}" + "".join(f"{cell:>15}" for cell in cells) for label, *cells in rows),
            "Namesakes have exactly a listed name, so only a verified date of birth can spare them a case.",
            "All names and their variations are generated. Real customers and lists will give other figures.",
        ]


def measure_screening(customers: int, listed_names: int, half: int = REPORTED, seed: int = 1) -> ScreeningResult:
    """Screen customers who are not listed, and then each listed person under another spelling."""
    people, result = People(half, seed), ScreeningResult(customers, listed_names)
    wanted = [people.person(is_listed=True) for _ in range(listed_names)]
    listed = [_listed(people, number, person) for number, person in enumerate(wanted)]
    listed_texts = {person.name for person in wanted}
    began = time.process_time(), time.monotonic()
    matcher = Matcher(listed)
    _add_time(result, began)
    for first in range(0, customers, _PAGE):
        page = [people.person() for _ in range(min(_PAGE, customers - first))]
        packed = _packed(page, first)
        began = time.process_time(), time.monotonic()
        holders = compliance_pb2.ListAccountHoldersResponse.FromString(packed).holders
        found = [matcher.matches(subject_of(holder)) for holder in holders]
        _add_time(result, began)
        for person, matches in zip(page, found, strict=True):
            result.rates["false_matches"].count(person, has_matched=bool(matches))
            result.rates["namesakes"].count(person, has_matched=person.name in listed_texts)
            verified = Subject((person.name,), person.birth_date, is_verified=True)  # This only removes matches.
            has_matched = bool(matches and matcher.matches(verified))
            result.rates["false_matches_verified"].count(person, has_matched=has_matched)
            if first < _NAME_ONLY_MAX:
                has_matched = bool(matcher.matches(Subject((person.name,))))
                result.rates["false_matches_name_only"].count(person, has_matched=has_matched)
    for person, own in zip(wanted, listed, strict=True):
        names, dates = (people.written_differently(person),), {"recall": person.birth_date, "recall_name_only": ""}
        if own.entry.born:
            dates["recall_year_off"] = f"{int(person.birth_date[:4]) + 1}-07-01"
            dates["recall_seven_years_off"] = f"{int(person.birth_date[:4]) + 7}-07-01"
        else:
            dates["recall_undated_entry"] = person.birth_date
        for rate, born in dates.items():
            has_matched = any(one.listed is own for one in matcher.matches(Subject(names, born, is_verified=True)))
            result.rates[rate].count(person, has_matched=has_matched)
    return result


def _listed(people: People, number: int, person: Person) -> Listed:
    """Return an entry with one name. Six in ten entries have the day of birth, and three have the year."""
    year, day = int(person.birth_date[:4]), person.birth_date
    (born,) = people.random.choices([[Born(day, day)], [years(year, year)], []], (6, 3, 1))
    return Listed("generated", make_entry(str(number), person.name, is_person=True, born=born))


def _packed(page: list[Person], first: int) -> bytes:
    response = compliance_pb2.ListAccountHoldersResponse()
    for number, person in enumerate(page, first + 1):
        response.holders.add(
            account_number=number, kind=AccountKind.CUSTOMER, name=person.name, birth_date=person.birth_date,
            id_kind="national_id", id_number=str(20_000_000 + number),
        )  # fmt: skip
    return response.SerializeToString()


def _add_time(result: ScreeningResult, began: tuple[float, float]) -> None:
    result.cpu_s += time.process_time() - began[0]
    result.wall_s += time.monotonic() - began[1]
