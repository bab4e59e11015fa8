/**
 * The browser's database of orders, which all tabs share.
 *
 * It is IndexedDB, because that has transactions across tabs. With localStorage, a tab can miss what another tab has
 * just written, even if both hold a lock.
 */

const NAME = "pychain";
const VERSION = 1;
const ORDERS = "orders";

/** The hidden frame through which the database is opened, or null while this page's own document can do that. */
let frame = null;

/**
 * Calls `edit` with all stored orders and their object store, in one transaction. Returns all orders after its writes,
 * the oldest first, when they are on the disk. Throws an Error if the storage is full or denied.
 */
export async function transact(edit) {
  let database;
  try {
    // A phone's browser may close a connection in the background, so each transaction has its own.
    database = await connect();
    return await new Promise((resolve, reject) => {
      const transaction = database.transaction(ORDERS, "readwrite", { durability: "strict" });
      const store = transaction.objectStore(ORDERS);
      let after;
      store.getAll().onsuccess = ({ target }) => {
        try {
          edit(target.result, store);
          after = store.getAll();
        } catch (error) {
          reject(error);
          transaction.abort();
        }
      };
      transaction.oncomplete = () => resolve(after.result);
      transaction.onabort = () => reject(transaction.error);
    });
  } catch (cause) {
    throw new Error(
      "this browser cannot keep track of what you send. Free some storage, or allow this site to store data.",
      { cause },
    );
  } finally {
    database?.close();
  }
}

/**
 * Once WebKit has lost its storage process, as on an iPhone in the background, only a new document can open a database.
 */
async function connect() {
  const used = frame;
  try {
    return await open();
  } catch (error) {
    if (error.name !== "UnknownError") throw error;
  }
  // Another transaction may have replaced the frame already, and be using the new one.
  if (frame === used) {
    frame?.remove();
    frame = document.head.appendChild(document.createElement("iframe"));
  }
  return open();
}

function open() {
  return new Promise((resolve, reject) => {
    const request = (frame?.contentWindow ?? window).indexedDB.open(NAME, VERSION);
    request.onupgradeneeded = () => request.result.createObjectStore(ORDERS, { keyPath: "id", autoIncrement: true });
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}
