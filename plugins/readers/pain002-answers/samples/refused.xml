<?xml version="1.0" encoding="UTF-8"?>
<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.002.001.14">
  <CstmrPmtStsRpt>
    <GrpHdr>
      <MsgId>STATUS-3</MsgId>
      <CreDtTm>2026-04-02T10:05:00+02:00</CreDtTm>
    </GrpHdr>
    <OrgnlGrpInfAndSts>
      <OrgnlMsgId>ALDER-000017</OrgnlMsgId>
      <OrgnlMsgNmId>pain.001.001.09</OrgnlMsgNmId>
      <OrgnlNbOfTxs>2</OrgnlNbOfTxs>
      <GrpSts>RJCT</GrpSts>
      <StsRsnInf>
        <Rsn><Prtry>LIMIT</Prtry></Rsn>
        <AddtlInf>Amount &gt; daily limit</AddtlInf>
      </StsRsnInf>
    </OrgnlGrpInfAndSts>
  </CstmrPmtStsRpt>
</Document>
