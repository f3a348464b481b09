<?xml version="1.0" standalone="yes"?>
<sdnList xmlns="http://tempuri.org/sdnList.xsd">
  <publshInformation><Publish_Date>03/04/2026</Publish_Date><Record_Count>4</Record_Count></publshInformation>
  <sdnEntry>
    <uid>99001</uid><firstName>Yevgeniy Lubomirovich</firstName><lastName>KRAVOSHENKO</lastName><sdnType>Individual</sdnType>
    <idList>
      <id><uid>1</uid><idType>Passport</idType><idNumber>ZK4471902</idNumber></id>
      <id><uid>2</uid><idType>Phone Number</idType><idNumber>+00 555 0100</idNumber></id>
    </idList>
    <akaList>
      <aka><uid>3</uid><type>a.k.a.</type><category>strong</category><lastName>KRAVOSHENKO</lastName><firstName>Eugene</firstName></aka>
      <aka><uid>4</uid><type>a.k.a.</type><category>weak</category><lastName>STARY VOLKODRAN</lastName></aka>
    </akaList>
    <dateOfBirthList>
      <dateOfBirthItem><uid>5</uid><dateOfBirth>28 Jul 1963</dateOfBirth><mainEntry>true</mainEntry></dateOfBirthItem>
      <dateOfBirthItem><uid>6</uid><dateOfBirth>circa 1970</dateOfBirth><mainEntry>false</mainEntry></dateOfBirthItem>
    </dateOfBirthList>
  </sdnEntry>
  <sdnEntry><uid>99002</uid><lastName>ORVALLO METALS S.A.</lastName><sdnType>Entity</sdnType></sdnEntry>
  <sdnEntry><uid>99003</uid><lastName>TARNISHED GULL</lastName><sdnType>Vessel</sdnType></sdnEntry>
  <sdnEntry>
    <uid>99004</uid><firstName>Temitope</firstName><lastName>ADEKOLAWUN</lastName><sdnType>Individual</sdnType>
    <idList><id><uid>7</uid><idType>National ID No.</idType><idNumber>40 118 226</idNumber></id></idList>
    <akaList><aka><uid>8</uid><type>a.k.a.</type><category>strong</category><lastName>ADEKOLAWUN</lastName><firstName>Tope</firstName></aka></akaList>
    <dateOfBirthList><dateOfBirthItem><uid>9</uid><dateOfBirth>1975 to 1977</dateOfBirth></dateOfBirthItem></dateOfBirthList>
  </sdnEntry>
</sdnList>
