"""The names of all API methods, for the command line. Importing the methods would take longer than most calls."""

from __future__ import annotations

from typing import Final

_NAMES = """
addnode clearbanned decoderawtransaction dev_automine dev_callapp dev_droptransaction dev_fund dev_misbehave dev_reorg
dev_revert dev_shiftclock dev_snapshot disconnectnode droptransaction estimatesmartfee generateblock generatetoaddress
getaccount getaccounthistory getaccountpending getaddednodeinfo getapp getappreceipt getapprows getbestblockhash
getblock getblockchaininfo getblockcount getblockhash getblockheader getblockheaders getblockstats getblocktemplate
getchainspec getchaintips getchaintxstats getconnectioncount getdifficulty getindexinfo getkeyedtransfer getmembers
getmempoolancestors getmempooldescendants getmempoolentry getmempoolinfo getmininginfo getnettotals getnetworkhashps
getnetworkinfo getnodeaddresses getpeerinfo getrawmempool getrawtransaction getrpcinfo getstatehash getstratuminfo
gettransferstatus help invalidateblock listappreceipts listapps listbanned listnames ping preciousblock
pruneblockchain reconsiderblock rpc.discover sendnewtransaction sendnewtransactions sendrawtransaction setban
setmining setmocktime setnetworkactive stop submitblock submitheader submitmanifest syncwithvalidationinterfacequeue
testappcall testmempoolaccept uptime validateaddress verifychain viewapp waitforblock waitforblockheight
waitfornewblock
"""
METHODS: Final = tuple(_NAMES.split())
