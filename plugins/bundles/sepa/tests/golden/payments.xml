<?xml version="1.0" encoding="UTF-8"?>
<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.001.001.09">
  <CstmrCdtTrfInitn>
    <GrpHdr>
      <MsgId>ALDER-000017</MsgId>
      <CreDtTm>2026-04-02T09:15:00+02:00</CreDtTm>
      <NbOfTxs>2</NbOfTxs>
      <CtrlSum>1200.30</CtrlSum>
      <InitgPty><Nm>Alder Trading GmbH</Nm></InitgPty>
    </GrpHdr>
    <PmtInf>
      <PmtInfId>ALDER-000017-1</PmtInfId>
      <PmtMtd>TRF</PmtMtd>
      <NbOfTxs>2</NbOfTxs>
      <CtrlSum>1200.30</CtrlSum>
      <PmtTpInf><SvcLvl><Cd>SEPA</Cd></SvcLvl></PmtTpInf>
      <ReqdExctnDt><Dt>2026-04-07</Dt></ReqdExctnDt>
      <Dbtr><Nm>Alder Trading GmbH</Nm><PstlAdr><StrtNm>Hafenstrasse</StrtNm><BldgNb>12</BldgNb><PstCd>20457</PstCd><TwnNm>Hamburg</TwnNm><Ctry>DE</Ctry></PstlAdr></Dbtr>
      <DbtrAcct><Id><IBAN>DE89370400440532013000</IBAN></Id></DbtrAcct>
      <DbtrAgt><FinInstnId><BICFI>COBADEFFXXX</BICFI></FinInstnId></DbtrAgt>
      <ChrgBr>SLEV</ChrgBr>
      <CdtTrfTxInf>
        <PmtId><EndToEndId>R-1001</EndToEndId></PmtId>
        <Amt><InstdAmt Ccy="EUR">1200.10</InstdAmt></Amt>
        <Cdtr><Nm>Mueller + Soehne</Nm></Cdtr>
        <CdtrAcct><Id><IBAN>DE02120300000000202051</IBAN></Id></CdtrAcct>
        <RmtInf><Ustrd>Invoice 1001</Ustrd></RmtInf>
      </CdtTrfTxInf>
      <CdtTrfTxInf>
        <PmtId><EndToEndId>R-1002</EndToEndId></PmtId>
        <Amt><InstdAmt Ccy="EUR">0.20</InstdAmt></Amt>
        <Cdtr><Nm>O&apos;Neill Ltd</Nm><PstlAdr><StrtNm>St John&apos;s Road</StrtNm><BldgNb>7</BldgNb><TwnNm>Dublin</TwnNm><Ctry>IE</Ctry></PstlAdr></Cdtr>
        <CdtrAcct><Id><IBAN>IE29AIBK93115212345678</IBAN></Id></CdtrAcct>
      </CdtTrfTxInf>
    </PmtInf>
  </CstmrCdtTrfInitn>
</Document>
