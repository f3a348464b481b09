"""Generates people of several naming traditions, and the ways in which their names are written differently.

No real person is used. Common names come from the short tables below, and rare ones are made of syllables. The tables
are dealt into two halves: the matcher was tuned on one, and figures are reported for the other.
"""

from __future__ import annotations

import random
from datetime import date, timedelta
from itertools import accumulate
from typing import NamedTuple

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
    """A seeded source of people from one half of the tables. Earlier names in a table are more common."""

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
